"""The rules about shares in seconds, on many generated configurations."""

from __future__ import annotations

import os
from collections.abc import Iterator

from tests.long.proof import pytests
from tests.long.proof.record import Row, is_thorough

PART = "shares"
# Each takes minutes. As one unit, they would outlast the runner's limit on silence.
UNITS = {
    "quiet": "test_a_quiet_tenant_starts_at_once_in_any_configuration",
    "ample": "test_no_ample_limit_changes_any_share",
    "others": "test_no_limit_lowers_the_share_of_another_tenant",
    "rate": "test_any_scarce_rate_goes_by_weight",
    "same": "test_configurations_that_mean_the_same_give_the_same_shares",
}


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    os.environ["TENANTFAIR_SHARE_EXAMPLES"] = str(examples := 4 if quick else 200 if is_thorough() else 12)
    what = f"each rule about shares holds in {examples} generated configurations"
    for unit, test in UNITS.items():
        if unit not in done:
            yield pytests.run(PART, unit, what, f"tests/claim/shares/test_rules.py::{test}")
