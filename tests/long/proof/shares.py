"""The rules about shares in seconds, on many generated configurations."""

from __future__ import annotations

import os
from collections.abc import Iterator

from tests.long.proof import pytests
from tests.long.proof.record import Row

PART = "shares"
UNIT = "rules"


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    os.environ["TENANTFAIR_SHARE_EXAMPLES"] = str(examples := 4 if quick else 60)
    if UNIT not in done:
        what = f"each rule about shares holds in {examples} generated configurations"
        yield pytests.run(PART, UNIT, what, "tests/claim/shares/test_rules.py")
