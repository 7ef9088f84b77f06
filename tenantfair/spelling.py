"""Tells which of a few known names a misspelt one may mean."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from difflib import get_close_matches
from typing import Final

from tenantfair.quantities import shown

_LONGEST_LIST: Final = 12


def suggestion(name: object, known: Collection[str]) -> str:
    """Return a sentence with the names that are nearest to `name`, or else with all, if they are few."""
    typed, names = str(name)[:100].lower(), {each.lower(): each for each in known}
    # After the nearest spelling, a name that was cut short: TIMEOUT for DEFAULT_TIMEOUT.
    near = get_close_matches(typed, names, n=1, cutoff=0.75) or [
        each for each in names if len(typed) > 2 and typed in each
    ]
    if near:
        return f"Did you mean {' or '.join(repr(names[each]) for each in near)}?"
    return f"Known: {', '.join(known)}." if len(known) <= _LONGEST_LIST else "See the settings reference."


def unknown_keys(keys: Iterable[object], known: Collection[str]) -> str:
    """Return sentences about each of `keys` that is not known; empty if all are."""
    unknown = (shown(key) if not isinstance(key, str) else key for key in keys if key not in known)
    return " ".join(f"{shown(key)} is not a key. {suggestion(key, known)}" for key in unknown)
