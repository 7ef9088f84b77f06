"""Reads integers, durations and rates. Settings, arguments, commands and forms share these checks.

Each caller raises its own error class, so `is_integer()` and `as_seconds()` raise nothing.
"""

from __future__ import annotations

import re
from datetime import timedelta
from typing import Final, NamedTuple, TypeGuard

from tenantfair.exceptions import InvalidOption

MAX_COUNT: Final = 1_000_000_000
MAX_BURST: Final = 100_000
RATE_FORM: Final = f'a count in 1..{MAX_COUNT} per s, m, h or d, such as "100/m"'

_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400}
# Lower case only: "M" could be a month.
_RATE: Final = re.compile(r"\s*([0-9]{1,10})\s*/\s*(s|sec|second|m|min|minute|h|hour|d|day)\s*")


def shown(value: object) -> str:
    """Return the start of `repr(value)`, for the message that refuses it."""
    try:
        return repr(value)[:80]
    except (ValueError, RecursionError):  # Python prints no integer of more than 4,300 digits
        return f"<{type(value).__name__} too large to show>"


def is_integer(value: object, low: int, high: float) -> TypeGuard[int]:
    """Return whether `value` is an integer in `low`..`high`. A boolean is not an integer here."""
    return isinstance(value, int) and not isinstance(value, bool) and low <= value <= high


def as_seconds(value: object, low: float, high: float) -> float | None:
    """Return a number or a timedelta as seconds, or None if it is neither or is outside `low`..`high`."""
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, int | float) and not isinstance(seconds, bool) and low <= seconds <= high:
        return float(seconds)
    return None


class Rate(NamedTuple):
    """A rate in its normal form, and the microseconds between two tokens."""

    text: str
    micros: int


def parse_rate(value: object) -> Rate:
    """Return the rate that `value` spells, or raise `InvalidOption`.

    The time between tokens is rounded up, so the rate is never exceeded.
    """
    match = _RATE.fullmatch(value) if isinstance(value, str) else None
    if match is None or not 1 <= int(match[1]) <= MAX_COUNT:
        raise InvalidOption("rate", f"a rate is {RATE_FORM}, not {shown(value)}")
    count, unit = int(match[1]), match[2][0]
    return Rate(f"{count}/{unit}", -(-_SECONDS[unit] * 1_000_000 // count))


def rate_columns(value: object) -> dict[str, str | int | None]:
    """Return the two columns that store a rate; None clears both."""
    text, micros = (None, None) if value is None else parse_rate(value)
    return {"rate": text, "rate_micros": micros}
