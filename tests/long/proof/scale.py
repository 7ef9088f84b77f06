"""The rows that operators' pages and probes read, on 2,000,000 runs and on a tenth of that."""

from __future__ import annotations

import os
from collections.abc import Iterator

from tests.long.proof import pytests
from tests.long.proof.record import Row

PART = "scale"
UNIT = "rows_read"


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    os.environ["TENANTFAIR_SCALE_RUNS"] = str(runs := 12_000 if quick else 200_000)
    if UNIT not in done:
        what = f"pages and probes read as many rows of {10 * runs:,} runs as of {runs:,}"
        yield pytests.run(PART, UNIT, what, "tests/monitoring/scale/test_rows_read.py")
