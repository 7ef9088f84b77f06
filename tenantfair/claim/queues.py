"""Checks the arguments that narrow a claim: its queues and its reserve."""

from __future__ import annotations

from collections.abc import Iterable


def validate_queues(queues: Iterable[str] | None) -> list[str] | None:
    """Return the names as a list; raise `ValueError` unless they are one or more non-empty strings."""
    if queues is None:
        return None
    names = [] if isinstance(queues, str) else list(queues)
    if not names or not all(isinstance(name, str) and name and "\0" not in name for name in names):
        raise ValueError(f"queues is None or a list of one or more queue names, not {queues!r}")
    return names


def validate_reserve(reserve: int) -> int:
    """Return `reserve`; raise `ValueError` unless it is an integer in 0..2147483647."""
    if type(reserve) is not int or not 0 <= reserve < 2**31:
        raise ValueError(f"reserve is an integer of 0 or more, not {reserve!r}")
    return reserve
