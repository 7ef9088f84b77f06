"""What `leases.stale()` predicts against what a reap does, on random states."""

from __future__ import annotations

import time
import traceback
from collections.abc import Iterator

from tests.long.proof.record import Row, is_thorough
from tests.long.proof.spread import spread

PART = "leases"
THOROUGH_UNITS = [range(first, first + 1000) for first in range(1000, 11_000, 1000)]
UNITS = THOROUGH_UNITS[:2]
QUICK_UNITS = [range(1000, 1200)]


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    units = QUICK_UNITS if quick else THOROUGH_UNITS if is_thorough() else UNITS
    yield from spread([unit for unit in units if name(unit) not in done], compare)


def name(seeds: range) -> str:
    return f"states {seeds[0]}-{seeds[-1]}"


def compare(seeds: range) -> Row:
    """Check each seed of one unit. The first difference ends the unit."""
    from tests.support.randomized.reap_check import check_state

    begun = time.monotonic()
    note = ""
    for seed in seeds:
        try:
            check_state(seed)
        except AssertionError as failure:
            note = f"check_state({seed}): {traceback.extract_tb(failure.__traceback__)[-1].line}"
            traceback.print_exception(failure)
            break
    return Row(
        PART,
        name(seeds),
        "random states: a reap does what stale() predicts, and changes no other run",
        seed - seeds[0] + 1,
        None,
        f"{seeds[0]}-{seed}",
        int(bool(note)),
        time.monotonic() - begun,
        note,
    )
