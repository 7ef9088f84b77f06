"""Reads the durations, times, sizes and numbers that people type after an option.

`duration()` and `integer()` build the `type=` of an option. A text that cannot be read, or that could mean
two things, raises `ArgumentTypeError` with what to write instead.
"""

from __future__ import annotations

import re
from argparse import ArgumentTypeError
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from django.utils import timezone
from django.utils.dateparse import parse_datetime, parse_duration

MINUTE: Final = 60
HOUR: Final = 60 * MINUTE
DAY: Final = 24 * HOUR

_UNITS: Final = {
    name: seconds
    for seconds, names in (
        (0.001, "ms millisecond milliseconds"),
        (1, "s sec secs second seconds"),
        (MINUTE, "m min mins minute minutes"),
        (HOUR, "h hr hrs hour hours"),
        (DAY, "d day days"),
        (7 * DAY, "w wk wks week weeks"),
    )
    for name in names.split()
}
_CALENDAR_UNITS: Final = frozenset(
    ("mo", "mon", "mons", "month", "months", "y", "yr", "yrs", "year", "years")
)
_TERM: Final = re.compile(r"([0-9]+(?:\.[0-9]+)?) *([A-Za-z]+)(?:,? +(?:and +)?)?")
# What Django's parser may see: ISO 8601 and H:MM:SS. It would also take "P" for zero and guess at "1:30".
_STANDARD_FORM: Final = re.compile(r"P.*[WDHMS]|([0-9]+ (days?,? )?)?[0-9]+:[0-5][0-9]:[0-5][0-9](\.[0-9]+)?")
_THOUSANDS: Final = re.compile(r"(?<![0-9:])[1-9][0-9]{0,2}[.,][0-9]{3}(?![0-9])")
_SIZE: Final = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?) *(?:([KMG])(?:i?B)?)?", re.IGNORECASE | re.ASCII)
_ADVICE: Final = (
    "write a number and a unit, such as 7d or '7 days': s (seconds), m (minutes), h (hours), d (days),"
    " w (weeks)"
)


def duration(low: float, high: float, *, unit_required: bool = False) -> Callable[[str], float]:
    """Return a reader of durations of `low` to `high` seconds; a bare number is seconds where allowed."""

    def read(text: str) -> float:
        seconds = _seconds(text, unit_required)
        if not low <= seconds <= high:
            raise ArgumentTypeError(
                f"{text!r} is not between {spell_duration(low)} and {spell_duration(high)}"
            )
        return seconds

    return read


def age(text: str) -> timedelta:
    """Read an age of up to 100 years. It needs a unit, because a wrong guess deletes or changes runs."""
    return timedelta(seconds=duration(0, 36_500 * DAY, unit_required=True)(text))


def time_or_age(text: str) -> datetime | timedelta:
    """Read an ISO 8601 date or time, by default in the project's time zone, or an age with a unit."""
    if text[4:5] != "-":
        return age(text)
    with suppress(ValueError):
        if moment := parse_datetime(text):
            return timezone.make_aware(moment) if timezone.is_naive(moment) else moment
    raise ArgumentTypeError(f"{text!r} is not a time; write it as 2026-03-01 or '2026-03-01 04:00'")


def integer(low: int | None = None, high: int | None = None) -> Callable[[str], int]:
    """Return a reader of integers within the given bounds."""

    def read(text: str) -> int:
        try:
            number = int(text)
        except ValueError:
            raise ArgumentTypeError(f"{text!r} is not an integer; write digits only, such as 1000") from None
        if low is not None and number < low:
            raise ArgumentTypeError(f"{text!r} is less than {low}")
        if high is not None and number > high:
            raise ArgumentTypeError(f"{text!r} is more than {high}")
        return number

    return read


def size(text: str) -> int:
    """Read an amount of memory as bytes. Units are powers of 1024, and a bare number is megabytes."""
    match = _SIZE.fullmatch(text.strip())
    if match is None or _THOUSANDS.search(text):
        raise ArgumentTypeError(f"{text!r} is not a size; write a number and a unit, such as 512M or 1.5G")
    amount = int(float(match[1]) * 1024 ** " KMG".index((match[2] or "M").upper()))
    if not 1024**2 <= amount <= 1024**4:
        raise ArgumentTypeError(f"{text!r} is not between 1M and 1024G; a bare number is megabytes")
    return amount


def spell_duration(seconds: float) -> str:
    """Return a duration in words, such as "1 day 12 hours"."""
    words = []
    rest = round(seconds, 6)
    for unit, size in (("day", DAY), ("hour", HOUR), ("minute", MINUTE)):
        count, rest = divmod(rest, size)
        if count:
            words.append(_counted(count, unit))
    if rest or not words:
        words.append(_counted(rest, "second"))
    return " ".join(words)


def _counted(count: float, unit: str) -> str:
    return f"{count:g} {unit}" if count == 1 else f"{count:g} {unit}s"


def _seconds(text: str, unit_required: bool) -> float:
    with suppress(ValueError):
        number = float(text)
        if unit_required:
            raise ArgumentTypeError(f"{text!r} has no unit; {_ADVICE}")
        return number
    words = " ".join(text.split())
    if ambiguous := _THOUSANDS.search(words):
        raise ArgumentTypeError(
            f"{ambiguous[0]!r} can be a fraction or thousands; write thousands without a separator"
        )
    if _STANDARD_FORM.fullmatch(words):
        with suppress(OverflowError):
            if (parsed := parse_duration(words)) is not None:
                return parsed.total_seconds()
    if not words or _TERM.sub("", words):
        raise ArgumentTypeError(f"{text!r} is not a duration; {_ADVICE}")
    return sum(float(number) * _unit(name) for number, name in _TERM.findall(words))


def _unit(name: str) -> float:
    if name == "M":
        raise ArgumentTypeError("'M' can be minutes or months; write 'minutes', or days such as 180d")
    if name.lower() in _CALENDAR_UNITS:
        raise ArgumentTypeError("months and years differ in length; write days, such as 30d or 365d")
    if name.lower() not in _UNITS:
        raise ArgumentTypeError(f"{name!r} is not a unit; {_ADVICE}")
    return _UNITS[name.lower()]
