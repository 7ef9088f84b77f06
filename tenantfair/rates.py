"""Reads a rate such as "100/m". Settings, `policy.configure`, the commands and the admin all use this."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from tenantfair.exceptions import InvalidOption

MAX_COUNT: Final = 1_000_000_000
MAX_BURST: Final = 100_000
RATE_FORM: Final = f'a count in 1..{MAX_COUNT} per s, m, h or d, such as "100/m"'

_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400}
# Lower case only: "M" could be a month.
_RATE: Final = re.compile(r"\s*([0-9]{1,10})\s*/\s*(s|sec|second|m|min|minute|h|hour|d|day)\s*")


class Rate(NamedTuple):
    """A rate in its normal form, and the microseconds between two tokens."""

    text: str
    micros: int


def parse_rate(value: object) -> Rate:
    """Return the rate that `value` spells, or raise `InvalidOption`.

    The time between tokens is rounded up, so the rate is never exceeded.
    """
    found = _RATE.fullmatch(value) if isinstance(value, str) else None
    if found is None or not 1 <= int(found[1]) <= MAX_COUNT:
        raise InvalidOption("rate", f"a rate is {RATE_FORM}, not {value!r}")
    count, unit = int(found[1]), found[2][0]
    return Rate(f"{count}/{unit}", -(-_SECONDS[unit] * 1_000_000 // count))


def rate_columns(value: object) -> dict[str, str | int | None]:
    """Return the two columns that store a rate; None clears both."""
    text, micros = (None, None) if value is None else parse_rate(value)
    return {"rate": text, "rate_micros": micros}
