"""Tells which of a few known names a misspelt one may mean."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from difflib import get_close_matches
from typing import Final

from tenantfair.utils.quantities import shown

_LONGEST_LIST: Final = 12


def suggestion(name: object, known: Collection[str], likeness: float = 0.75) -> str:
    """Return a sentence with the names that are nearest to `name`, or else with all, if they are few."""
    typed, names = str(name)[:100].lower(), {each.lower(): each for each in known}
    # After the nearest spelling, a name that was cut short: TIMEOUT for DEFAULT_TIMEOUT.
    near = get_close_matches(typed, names, n=1, cutoff=likeness) or [
        each for each in names if len(typed) > 2 and typed in each
    ]
    if near:
        return f"Did you mean {' or '.join(repr(names[each]) for each in near)}?"
    return f"Known: {', '.join(known)}." if len(known) <= _LONGEST_LIST else "See the settings reference."


def unknown_keys(keys: Iterable[object], known: Collection[str]) -> str:
    """Return sentences about each of `keys` that is not known; empty if all are."""
    unknown = (shown(key) if not isinstance(key, str) else key for key in keys if key not in known)
    return " ".join(f"{shown(key)} is not a key. {suggestion(key, known)}" for key in unknown)


def misspelt_keys(keys: Iterable[object], known: Collection[str]) -> str:
    """Return `unknown_keys()` for those of `keys` that are a letter or two from a known one."""
    unknown = (key for key in keys if isinstance(key, str) and key not in known)
    typos = [key for key in unknown if any(_is_within(key.upper(), name.upper(), 2) for name in known)]
    return unknown_keys(typos, known)


def without_effect(setting: str, keys: Iterable[object], known: Collection[str]) -> list[str]:
    """Return a warning for each of the `keys` of a setting that is not known."""
    unknown = (key for key in keys if key not in known)
    # Such a key is no typo, so a vague likeness would mislead.
    return [
        f"{setting}[{shown(key)}] is not a key, and has no effect. {suggestion(key, known, likeness=0.8)}"
        for key in unknown
    ]


def _is_within(one: str, other: str, edits: int) -> bool:
    """Return whether at most `edits` letters must be added, removed or replaced to make the texts equal."""
    while one and one[0] == other[:1]:
        one, other = one[1:], other[1:]
    choices = ((one[1:], other), (one, other[1:]), (one[1:], other[1:]))
    return one == other or (edits > 0 and any(_is_within(*rests, edits - 1) for rests in choices))
