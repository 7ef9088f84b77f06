"""Checks the name and the limits of a queue, for the settings and for `policy` alike."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tenantfair.conf.values import MAX_CAP
from tenantfair.exceptions import InvalidOption
from tenantfair.utils.quantities import MAX_BURST, is_integer, rate_columns, shown
from tenantfair.utils.spelling import unknown_keys


def is_queue_name(value: object) -> bool:
    """Return whether `value` is text that PostgreSQL can store as the name of a queue."""
    if not isinstance(value, str) or not value:
        return False
    return not any(char == "\0" or "\ud800" <= char <= "\udfff" for char in value)


def check_limited_name(name: str) -> None:
    """Raise `InvalidOption` if the name is too long for the key of a cursor, which would fail all claims."""
    if len(name.encode()) > (most := 2600):
        raise InvalidOption("queue", f"the name of a limited queue has at most {most} bytes: {shown(name)}")


def stored_queue_limit(cap: object = None, rate: object = None, burst: object = None) -> dict[str, Any]:
    """Return a queue's limit as the policy stores it; empty if it has none. Raises `InvalidOption`."""
    for name, value, most in (("cap", cap, MAX_CAP), ("burst", burst, MAX_BURST)):
        if value is not None and not is_integer(value, 1, most):
            raise InvalidOption(name, f"a {name} is an integer in 1..{most}, not {shown(value)}")
    if burst is not None and rate is None:
        raise InvalidOption("burst", "a burst needs a rate")
    limit = {"cap": cap, "burst": burst, **rate_columns(rate)}
    return {name: value for name, value in limit.items() if value is not None}


def stored_queue_rate(value: object) -> dict[str, Any]:
    """Return a rate, or a dictionary with a rate and a burst, as it is stored. Raises `InvalidOption`."""
    given = value if isinstance(value, Mapping) else {"rate": value}
    if unknown := unknown_keys(given, ("rate", "burst")):
        raise InvalidOption("queue_rates", unknown)
    if (burst := given.get("burst")) is not None and not is_integer(burst, 1, MAX_BURST):
        raise InvalidOption("burst", f"a burst is an integer in 1..{MAX_BURST}, not {shown(burst)}")
    stored = {"burst": burst and int(burst), **rate_columns(given.get("rate"))}
    return {name: part for name, part in stored.items() if part is not None}
