"""The part "schedules" of the proof: each case with commits, with rollbacks and with terminated sessions."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

import django
from django.conf import settings

from tests.long.proof.record import Row, is_thorough

if TYPE_CHECKING:
    from tests.long.interleavings.explore import Explorer
    from tests.long.interleavings.walk import Walk

PART = "schedules"
SEED = 1

# How many schedules of a case are played with commits, and with each other ending.
QUICK, FULL, THOROUGH = (8, 0), (30, 1), (3_000, 20)


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    """Yield a row for each case that is not done yet."""
    django.setup()
    # A wake-up would be one more statement, sent or not by the clock.
    settings.TENANTFAIR = {**settings.TENANTFAIR, "LISTEN": False}
    from tests.long.interleavings.bed import database
    from tests.long.interleavings.explore import Explorer
    from tests.long.interleavings.specs import CASES, race_of
    from tests.long.interleavings.stage import Stage

    sizes = QUICK if quick else THOROUGH if is_thorough() else FULL
    with database(f"schedules_{os.getpid()}") as name, Stage(name) as stage:
        for case in CASES.values():
            if case.name in done:
                continue
            began = time.monotonic()
            walk = explore(Explorer(stage, case), *sizes)
            note = walk.failures[0].as_test() if walk.failures else ""
            seconds = time.monotonic() - began
            what = f"race: {race_of(case.name)}"
            yield Row(
                PART, case.name, what, len(walk.keys), None, str(SEED), len(walk.failures), seconds, note
            )


def explore(explorer: Explorer, committed: int, aborted: int) -> Walk:
    """Play a sample with commits, then each session rolled back or terminated at its end and at its gates."""
    from tests.long.interleavings.actors import ROLLBACK, TERMINATE
    from tests.long.interleavings.seen import End

    walk = explorer.sample(committed, SEED)
    if not aborted:
        return walk
    for letter, operation in explorer.case.sessions.items():
        if operation.autocommit:
            continue
        steps = explorer.steps[letter]
        ends = [End(ROLLBACK), End(TERMINATE), *(End(ROLLBACK, at) for at in range(1, steps))]
        if aborted > 1:
            ends += (End(TERMINATE, at) for at in range(steps))
        for seed, end in enumerate(ends):
            walk += explorer.end({letter: end}).at_random(aborted, seed)
    return walk
