"""Reads integers, durations and rates. Settings, arguments, commands and forms share these checks.

Text that could mean two things is refused with what to write instead. Each caller has its own error class, so
a duration raises `ValueError`, which the caller converts.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final, NamedTuple, TypeGuard

from django.utils import dateparse

from tenantfair.exceptions import InvalidOption

MINUTE: Final = 60
HOUR: Final = 60 * MINUTE
DAY: Final = 24 * HOUR

MAX_COUNT: Final = 1_000_000_000
MAX_BURST: Final = 100_000
RATE_FORM: Final = f'a whole count in 1..{MAX_COUNT} per second, minute, hour or day, such as "100/m"'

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
# The patterns take quadratic time, and the text may come from a form.
_LONGEST_TEXT: Final = 500
_TERM: Final = re.compile(r"([0-9]+(?:\.[0-9]+)?) *([A-Za-z]+)(?:,? +(?:and +)?)?")
# What Django's parser may see: ISO 8601 and H:MM:SS. It would also take "P" for zero and guess at "1:30".
_CLOCK: Final = re.compile(r"[0-9]+:[0-5][0-9]:[0-5][0-9](\.[0-9]+)?")
_STANDARD_FORM: Final = re.compile(rf"P.*[WDHMS]|([0-9]+ (days?,? )?)?{_CLOCK.pattern}")
THOUSANDS: Final = re.compile(r"(?<![0-9:])[1-9][0-9]{0,2}[.,][0-9]{3}(?![0-9])")
_ADVICE: Final = (
    "write a number and a unit, such as 7d or '7 days': s (seconds), m (minutes), h (hours), d (days),"
    " w (weeks)"
)
# The units of a rate's normal form, which is what the database stores.
_RATE_UNITS: Final = {1: "s", MINUTE: "m", HOUR: "h", DAY: "d"}


def shown(value: object) -> str:
    """Return the start of `repr(value)`, for the message that refuses it."""
    try:
        return repr(value)[:80]
    except (ValueError, RecursionError):  # Python prints no integer of more than 4,300 digits
        return f"<{type(value).__name__} too large to show>"


def is_integer(value: object, low: int, high: float) -> TypeGuard[int]:
    """Return whether `value` is an integer in `low`..`high`. A boolean is not an integer here."""
    return isinstance(value, int) and not isinstance(value, bool) and low <= value <= high


def read_seconds(value: object, low: float, high: float, *, unit_required: bool = False) -> float:
    """Return a timedelta, a duration's text or a number as seconds in `low`..`high`.

    Raises `ValueError`, whose message goes on after the name of the value: "must be ...".
    """
    seconds, problem = None if unit_required else value, ""
    if isinstance(value, timedelta):
        seconds = value = value.total_seconds()  # the error shows the seconds too
    elif isinstance(value, str):
        try:
            seconds = parse_duration(value, unit_required=unit_required)
        except ValueError as error:
            problem = f". {error}"
    if isinstance(seconds, int | float) and not isinstance(seconds, bool) and low <= seconds <= high:
        return float(seconds)
    forms = f"{'' if unit_required else 'seconds, '}a timedelta or text such as '90s'"
    bounds = f"from {spell_duration(low)} to {spell_duration(high)}"
    raise ValueError(f"must be {forms}, {bounds}, not {shown(value)}{problem}")


def parse_duration(text: str, *, unit_required: bool = False) -> float:
    """Return the seconds that `text` spells, or raise `ValueError`. A bare number is seconds."""
    words = " ".join(text.split())
    if ambiguous := THOUSANDS.search(words):
        raise ValueError(
            f"{ambiguous[0]!r} can be a fraction or thousands; write thousands without a separator"
        )
    if (number := _number(words)) is not None:
        if unit_required:
            raise ValueError(f"{shown(text)} has no unit; {_ADVICE}")
        return number
    if 0 < len(words) <= _LONGEST_TEXT:
        if _STANDARD_FORM.fullmatch(words):
            with suppress(OverflowError):
                if (parsed := dateparse.parse_duration(words)) is not None:
                    return parsed.total_seconds()
        if not _TERM.sub("", words):
            # Rounded, so that 1.1h is a whole number of seconds.
            return round(sum(float(count) * _unit(name) for count, name in _TERM.findall(words)), 6)
    raise ValueError(f"{shown(text)} is not a duration; {_ADVICE}")


def clock_problem(value: object) -> str | None:
    """Return why text such as "09:00:00" is refused where both a time and a duration are allowed, or None."""
    if isinstance(value, str) and _CLOCK.fullmatch(value.strip()):
        return f"{shown(value)} can be a time of day or a duration; give a date with it, or a unit as in 9h"
    return None


def _number(text: str) -> float | None:
    try:
        return float(text)
    except ValueError:
        return None


def _unit(name: str) -> float:
    if name == "M":
        raise ValueError("'M' can be minutes or months; write 'minutes', or days such as 180d")
    if name.lower() in _CALENDAR_UNITS:
        raise ValueError("Months and years differ in length; write days, such as 30d or 365d")
    if name.lower() not in _UNITS:
        raise ValueError(f"{name!r} is not a unit; {_ADVICE}")
    return _UNITS[name.lower()]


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


class Rate(NamedTuple):
    """A rate in its normal form, and the microseconds between two tokens."""

    text: str
    micros: int


def parse_rate(value: object, *, thousands: str = ",") -> Rate:
    """Return the rate that `value` spells, such as "100/m" or "1,000 per hour", or raise `InvalidOption`.

    The time between tokens is rounded up, so the rate is never exceeded.
    """
    number = rf"[0-9]{{1,10}}|[1-9][0-9]{{0,2}}(?:[ _{re.escape(thousands)}][0-9]{{3}}){{1,3}}"
    words = " ".join(value.split()) if isinstance(value, str) else ""
    match = re.fullmatch(rf"({number})(?: ?/ ?| (?:per|an?) )([a-z]+)", words, re.IGNORECASE | re.ASCII)
    count, name = (int(re.sub("[^0-9]", "", match[1])), match[2]) if match else (0, "")
    unit = _RATE_UNITS.get(int(_UNITS.get(name.lower(), 0)))
    if unit is None or name == "M" or not 1 <= count <= MAX_COUNT:
        problem = ". 'M' can be minutes or months; write 'min'" if name == "M" else ""
        raise InvalidOption("rate", f"a rate is {RATE_FORM}, not {shown(value)}{problem}")
    return Rate(f"{count}/{unit}", -(-int(_UNITS[unit]) * 1_000_000 // count))


def rate_columns(value: object) -> dict[str, str | int | None]:
    """Return the two columns that store a rate; None clears both."""
    text, micros = (None, None) if value is None else parse_rate(value)
    return {"rate": text, "rate_micros": micros}


def written_rates(stored: Mapping[str, Mapping[str, Any]] | None) -> dict[str, dict[str, Any]]:
    """Return stored rates by queue as a user writes them, without their microseconds."""
    return {
        queue: {name: rate[name] for name in ("rate", "burst") if name in rate}
        for queue, rate in (stored or {}).items()
    }
