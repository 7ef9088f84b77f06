"""Explanations against the claims that follow them, on random states, in two processes."""

from __future__ import annotations

import time
import traceback
from collections import Counter
from collections.abc import Iterator

from tests.long.proof.record import Row, is_thorough
from tests.long.proof.spread import spread

PART = "explain"
# Each seed gives 20 states.
THOROUGH_UNITS = [range(first, first + 50) for first in range(1000, 1500, 50)]
UNITS = THOROUGH_UNITS[:2]
QUICK_UNITS = [range(1000, 1010), range(1010, 1020)]


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    units = QUICK_UNITS if quick else THOROUGH_UNITS if is_thorough() else UNITS
    yield from spread([unit for unit in units if name(unit) not in done], judge)


def name(seeds: range) -> str:
    return f"seeds {seeds[0]}-{seeds[-1]}"


def judge(seeds: range) -> Row:
    """Judge the states of each seed, and count them. The first disagreement ends the unit."""
    from tests.support.randomized.explain_check import check_explanations
    from tests.support.randomized.model_check import open_model_domain

    begun = time.monotonic()
    met: Counter[str] = Counter()
    note = ""
    with open_model_domain() as claim_domain:
        for seed in seeds:
            try:
                met += check_explanations(claim_domain, seed)
            except AssertionError as failure:
                note = (
                    f"TENANTFAIR_EXPLAIN_SEED={seed}: {traceback.extract_tb(failure.__traceback__)[-1].line}"
                )
                traceback.print_exception(failure)
                break
    print(name(seeds), dict(met))
    return Row(
        PART,
        name(seeds),
        "random states: the next claims do what explain says",
        met["states"],
        None,
        f"{seeds[0]}-{seed}",
        int(bool(note)),
        time.monotonic() - begun,
        note,
    )
