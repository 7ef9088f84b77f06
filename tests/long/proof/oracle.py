"""The oracle: forged traces, broken models, and random histories of the model."""

from __future__ import annotations

import time
import traceback
from collections.abc import Iterator

from tests.certify.histories import judge_model
from tests.long.proof import pytests
from tests.long.proof.record import Row, is_thorough
from tests.spec.oracle import Refused

PART = "oracle"


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    if "forgeries" not in done:
        what = "small rings, forged traces and broken models"
        yield pytests.run(PART, "forgeries", what, "tests/spec/test_oracle.py")
    if "model" not in done:
        yield _histories(10 if quick else 2000 if is_thorough() else 150)


def _histories(seeds: int) -> Row:
    begun, waits, failed = time.monotonic(), 0, []
    for seed in range(seeds):
        try:
            waits += judge_model(seed)
        except Refused:
            traceback.print_exc()
            failed.append(seed)
    what = "waits in random histories of the model, within the bound"
    note = f"failed seeds: {failed}" if failed else ""
    return Row(
        PART, "model", what, waits, None, f"0-{seeds - 1}", len(failed), time.monotonic() - begun, note
    )
