"""Every option reads durations and numbers the same way."""

from argparse import ArgumentTypeError, _SubParsersAction
from contextlib import suppress

import pytest
from django.core.management import get_commands, load_command_class
from hypothesis import given
from hypothesis import strategies as st

from tenantfair.management.values import duration, integer, size
from tenantfair.utils.quantities import DAY, HOUR, spell_duration

read = duration(0, 1000 * DAY)


def options_of(parser):
    for action in parser._actions:
        if isinstance(action, _SubParsersAction):
            for child in action.choices.values():
                yield from options_of(child)
        elif getattr(action.type, "__module__", "").startswith("tenantfair"):
            yield action


OPTIONS = [
    option
    for name, app in get_commands().items()
    if app == "tenantfair"
    for option in options_of(load_command_class(app, name).create_parser("manage.py", name))
]


@pytest.mark.parametrize(
    ("seconds", "texts"),
    [
        (
            7 * DAY,
            ["7d", "7 days", "7days", "7D", "7 d", " 7d ", "7\u00a0Days", "1w", "P7D", "7 days, 0:00:00"],
        ),
        (36 * HOUR, ["1.5d", "1d12h", "1 day, 12 hours", "1 day and 12 hours", "P1DT12H", "36:00:00"]),
        (360, ["6m", "6 min", "PT6M", "360", "360.0", " 360 ", "3.6e2", "360s"]),
        (0.25, ["250ms", "0.25", ".25", "0.250s"]),
    ],
)
def test_a_duration_is_read_in_each_usual_spelling(seconds, texts):
    assert [read(text) for text in texts] == [seconds] * len(texts)


@pytest.mark.parametrize(
    ("complaint", "texts"),
    [
        ("minutes or months", ["6M", "1d 6M"]),
        ("write days", ["1y", "6 months", "6mo"]),
        ("fraction or thousands", ["1.000d", "1,000 days", "P1.000D"]),
        (r"m \(minutes\)", ["", " ", "d", "-7d", "7dd", "1:30", "P", "PT", "P6M", "1,5h", "1h30", "7d ago"]),
        ("between 0 seconds and 1000 days", ["1001d", "-1", "nan", "inf", "9" * 400 + "d"]),
    ],
)
def test_an_unclear_duration_is_refused_with_a_remedy(complaint, texts):
    for text in texts:
        with pytest.raises(ArgumentTypeError, match=complaint):
            read(text)


def test_an_integer_is_read_within_its_bounds():
    assert [integer(1, 1000)(text) for text in ("1", " 5 ", "+5", "1_000")] == [1, 5, 5, 1000]
    for text in ("0", "1001", "1,000", "1.000", "ten", "", "9" * 5000):
        with pytest.raises(ArgumentTypeError):
            integer(1, 1000)(text)


def test_all_commands_take_the_same_spellings():
    durations = [option for option in OPTIONS if option.metavar in ("DURATION", "AGE")]
    numbers = [option for option in OPTIONS if option.metavar == "N"]

    assert len(durations) >= 6
    assert all(option.type("1 minute") == option.type("60s") for option in durations)
    assert {option.type(" 1_0 ") for option in numbers} == {10}


@given(st.integers(0, 1000 * DAY))
def test_a_spelled_duration_reads_back(seconds):
    assert read(spell_duration(seconds)) == seconds


FRAGMENTS = st.sampled_from([*"0179.,:-_ PTDMHdmswe", "9" * 30, " days", "00:00", "inf"])


@given(st.text() | st.lists(FRAGMENTS).map("".join))
def test_any_text_gives_every_option_a_value_or_a_usage_error(text):
    for option in OPTIONS:
        with suppress(ArgumentTypeError):
            assert option.type(text) is not None


@pytest.mark.parametrize(
    ("text", "megabytes"), [("512", 512), ("512M", 512), (" 512 MiB ", 512), ("1.5gb", 1536), ("2048K", 2)]
)
def test_a_size_is_read_with_or_without_a_unit(text, megabytes):
    assert size(text) == megabytes * 1024**2


@pytest.mark.parametrize("text", ["", "0", "-1", "M", "1K", "1,5G", "1.500M", "536870912", "nan", "5 MM"])
def test_a_size_that_is_unclear_or_out_of_range_is_refused(text):
    with pytest.raises(ArgumentTypeError):
        size(text)
