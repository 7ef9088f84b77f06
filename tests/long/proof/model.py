"""The claim against the model in plain Python, on random states and histories, in two processes."""

from __future__ import annotations

import time
import traceback
from collections.abc import Iterator

from tests.long.proof.record import Row, is_thorough
from tests.long.proof.spread import spread

PART = "model"
STEPS = 40
# The seeds whose histories have limited queues.
LIMITED = range(4000, 4160)
# A unit is its seeds and the steps that follow each seed's first claim.
THOROUGH_UNITS = [
    *((range(first, first + 40), STEPS) for first in range(1000, 1400, 40)),
    *((range(first, first + 250), 0) for first in range(2000, 3500, 250)),
    *((range(first, first + 40), STEPS) for first in LIMITED[::40]),
]
UNITS = THOROUGH_UNITS[1::2]
QUICK_UNITS = [(range(1000, 1020), STEPS), (range(2000, 2150), 0), (LIMITED[:10], STEPS)]


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    units = QUICK_UNITS if quick else THOROUGH_UNITS if is_thorough() else UNITS
    yield from spread([unit for unit in units if name(*unit) not in done], compare)


def name(seeds: range, steps: int) -> str:
    return f"{'histories' if steps else 'states'} {seeds[0]}-{seeds[-1]}"


def compare(unit: tuple[range, int]) -> Row:
    """Check each seed of one unit, and count the claims. The first difference ends the unit."""
    from tests.support.randomized.model_check import check_history, open_model_domain

    seeds, steps = unit
    begun = time.monotonic()
    claims, note = 0, ""
    with open_model_domain() as claim_domain:
        for seed in seeds:
            try:
                claims += check_history(claim_domain, seed, steps, limits=seed in LIMITED)["claims"]
            except AssertionError as failure:
                note = f"TENANTFAIR_MODEL_SEED={seed}: {traceback.extract_tb(failure.__traceback__)[-1].line}"
                traceback.print_exception(failure)
                break
    where = f"in random histories of {steps} steps" if steps else "on random states"
    return Row(
        PART,
        name(seeds, steps),
        f"claims {where}: as the model says, no limit exceeded, no wake-up lost",
        claims,
        None,
        f"{seeds[0]}-{seed}",
        int(bool(note)),
        time.monotonic() - begun,
        note,
    )
