"""A rate is read exactly or refused, and its token interval never lets it be exceeded."""

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from tenantfair.exceptions import InvalidOption
from tenantfair.quantities import MAX_COUNT, parse_rate

MICROS = {"s": 10**6, "m": 60 * 10**6, "h": 3600 * 10**6, "d": 86_400 * 10**6}


@seed(1)
@given(st.integers(1, MAX_COUNT), st.sampled_from(list(MICROS)))
def test_the_interval_is_the_shortest_that_keeps_the_rate(count, unit):
    text, micros = parse_rate(f"{count}/{unit}")
    assert text == f"{count}/{unit}"
    assert (micros - 1) * count < MICROS[unit] <= micros * count


@seed(1)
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


@pytest.mark.parametrize("text", ["100/m", " 100 / m\n", "0100/min", "100/minute"])
def test_spellings_of_one_rate(text):
    assert parse_rate(text) == ("100/m", 600_000)


@pytest.mark.parametrize(
    "value",
    ["fast", "", "0/s", "-1/s", "1.5/s", "1,000/h", "5/M", "5/ms", "5/w", "5/2m", "5", 5, True, b"5/s"],
)
def test_what_is_not_a_rate(value):
    with pytest.raises(InvalidOption, match='such as "100/m"'):
        parse_rate(value)
