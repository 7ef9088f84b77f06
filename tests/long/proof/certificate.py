"""The certificate: it accepts the claim, agrees with the oracle, and refuses broken builds."""

from __future__ import annotations

import os
from collections.abc import Iterator

from tests.long.proof import pytests
from tests.long.proof.record import Row, is_thorough

PART = "certificate"
UNITS = {
    "builds": (
        "the shipped claim accepted and broken builds refused, by certificate and oracle",
        "tests/certify/test_builds.py",
    ),
    "histories": (
        "random histories in the database, with the same counts by both",
        "tests/certify/test_histories.py::test_both_judges_accept_the_claim_with_the_same_counts",
    ),
    "races": ("certificates of claims that race with other writes", "tests/certify/test_concurrent.py"),
}


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    os.environ["TENANTFAIR_FAIRNESS_SEEDS"] = str(2 if quick else 300 if is_thorough() else 24)
    for unit, (what, path) in UNITS.items():
        if unit not in done:
            yield pytests.run(PART, unit, what, path)
