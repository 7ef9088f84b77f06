"""Failures that other queues are known for, each as a test that rules it out here."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from tests.long.proof import pytests
from tests.long.proof.record import Row

PART = "cases"
FILES = (
    "tests/management/test_wrong_usage.py",
    "tests/db/test_session_state.py",
    "tests/execution/test_unreadable_rows.py",
    "tests/sql/test_dump_and_load.py",
    "tests/test_odd_tenants.py",
    "tests/install/test_other_database.py",
    "tests/install/test_time_zones.py",
    "tests/worker/test_misbehaving_tasks.py",
    "tests/worker/test_shortened_lease.py",
)


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    for path in map(Path, FILES):
        if path.stem not in done:
            yield pytests.run(PART, path.stem, "known failures of queues, ruled out", str(path))
