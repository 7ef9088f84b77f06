"""The part "soak" of the proof: many claims while faults happen, no tenant above its cap."""

from __future__ import annotations

import time
from collections.abc import Iterator

from tests.long.faults.server import World
from tests.long.faults.soak_unit import Soak
from tests.long.proof.record import Row, is_thorough

PART = "soak"
CLAIMS = 25_000
QUICK_CLAIMS = 8_000
THOROUGH_UNITS = 40
_MOST_NAMED = 3


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    """Yield one row per unit of claims; each unit has its own domain and seed."""
    units = THOROUGH_UNITS if is_thorough() else 1
    wanted = [seed for seed in range(1, units + 1) if _unit(seed) not in done]
    if not wanted:
        return
    with World() as world:
        for seed in wanted:
            began = time.monotonic()
            figures = Soak(world, QUICK_CLAIMS if quick else CLAIMS, seed).run()
            yield Row(
                part=PART,
                unit=_unit(seed),
                what="claims under faults, judged by rows and by diaries",
                done=figures.claims,
                of=None,
                seeds=str(seed),
                failures=len(figures.violations),
                seconds=time.monotonic() - began,
                note="; ".join(figures.violations[:_MOST_NAMED]) or str(figures),
            )


def _unit(seed: int) -> str:
    return f"seed {seed}"
