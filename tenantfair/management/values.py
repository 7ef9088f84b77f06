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
from django.utils.dateparse import parse_datetime

from tenantfair.utils.quantities import DAY, THOUSANDS, clock_problem, parse_duration, spell_duration

_SIZE: Final = re.compile(r"([0-9]{1,15}(?:\.[0-9]+)?) *(?:([KMG])(?:i?B)?)?", re.IGNORECASE | re.ASCII)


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
    if problem := clock_problem(text):
        raise ArgumentTypeError(problem)
    if text[4:5] != "-":
        return age(text)
    with suppress(ValueError):
        if moment := parse_datetime(text):
            return timezone.make_aware(moment) if timezone.is_naive(moment) else moment
    raise ArgumentTypeError(f"{text!r} is not a time; write it as 2026-03-01 or '2026-03-01 04:00'")


def integer(low: int | None = None, high: int | None = None) -> Callable[[str], int]:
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
    if match is None or THOUSANDS.search(text):
        raise ArgumentTypeError(f"{text!r} is not a size; write a number and a unit, such as 512M or 1.5G")
    amount = int(float(match[1]) * 1024 ** " KMG".index((match[2] or "M").upper()))
    if not 1024**2 <= amount <= 1024**4:
        raise ArgumentTypeError(f"{text!r} is not between 1M and 1024G; a bare number is megabytes")
    return amount


def _seconds(text: str, unit_required: bool) -> float:
    if not unit_required:
        with suppress(ValueError):
            return float(text)  # also 1.500, as scripts print it
    try:
        return parse_duration(text, unit_required=unit_required)
    except ValueError as error:
        raise ArgumentTypeError(str(error)) from None
