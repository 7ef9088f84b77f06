"""Rates and durations are read exactly or refused, and a rate's token interval never lets it be exceeded."""

from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tenantfair.exceptions import InvalidOption
from tenantfair.utils.quantities import DAY, MAX_COUNT, parse_rate, read_seconds

MICROS = {"s": 10**6, "m": 60 * 10**6, "h": 3600 * 10**6, "d": 86_400 * 10**6}


@given(st.integers(1, MAX_COUNT), st.sampled_from(list(MICROS)))
def test_the_interval_is_the_shortest_that_keeps_the_rate(count, unit):
    text, micros = parse_rate(f"{count}/{unit}")
    assert text == f"{count}/{unit}"
    assert (micros - 1) * count < MICROS[unit] <= micros * count


@given(st.text() | st.text("019/ smhd.-", max_size=6) | st.from_regex(r"\d{1,12} ?/ ?[a-z]", fullmatch=True))
def test_any_text_is_refused_or_has_a_normal_form_that_reads_the_same(text):
    try:
        rate = parse_rate(text)
    except InvalidOption as error:
        refused = error.option
    else:
        assert parse_rate(rate.text) == rate
        return
    assert refused == "rate"


@pytest.mark.parametrize(
    "text",
    [
        "100/m",
        " 100 / m\n",
        "0100/min",
        "100/minute",
        "100 per minute",
        "100/Min",
        "100 PER MINUTE",
        "100 a minute",
        "100/mins",
    ],
)
def test_spellings_of_one_rate(text):
    assert parse_rate(text) == ("100/m", 600_000)


@pytest.mark.parametrize(
    "value",
    [
        "fast",
        "",
        "0/s",
        "-1/s",
        "1.5/s",
        "1.000/h",
        "1,00/h",
        "0,500/h",
        "5 per 2 minutes",
        "5perm",
        "5/month",
        "5/M",
        "5/ms",
        "5/w",
        "5/2m",
        "5",
        5,
        True,
        b"5/s",
    ],
)
def test_what_is_not_a_rate(value):
    with pytest.raises(InvalidOption, match='such as "100/m"'):
        parse_rate(value)


@pytest.mark.parametrize("text", ["1000/H", "1000/hr", "1,000/h", "1 000 an hour", "1_000/hours"])
def test_spellings_of_a_rate_with_thousands(text):
    assert parse_rate(text).text == "1000/h"


@pytest.mark.parametrize(
    "value", [3960, 3960.0, "3960", "66m", "1.1h", "1 hour 6 minutes", timedelta(minutes=66)]
)
def test_spellings_of_one_duration(value):
    assert read_seconds(value, 0, DAY) == 3960


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        ("6M", "minutes or months"),
        ("3.600", "fraction or thousands"),
        ("1:30", "not a duration"),
        ("9" * 10**6 + "!", "not a duration"),
        *((value, "from 0 seconds to 1 day") for value in ("2d", -1, "nan", True, b"5s", None)),
    ],
    ids=lambda value: repr(value)[:20],
)
def test_a_duration_is_refused_with_its_cause(value, cause):
    with pytest.raises(ValueError, match=cause):
        read_seconds(value, 0, DAY)
