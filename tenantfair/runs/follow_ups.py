"""Gives an absorbed enqueue a run of its own if the key's run started before that enqueue was committed.

The two versions of `sql/runs/tenantfair_follow_up` have the rules.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Final

from django.db import DatabaseError

from tenantfair.db import Database, sqlstates, wakeups
from tenantfair.runs.new import Columns

# A follow-up gets a new id, and the database computes its times.
_TIMES: Final = ("run_after", "delay", "expires_at", "expires_in")
_NOT_KEPT: Final = frozenset({"run_id", *_TIMES})


def record(database: Database, rows: Sequence[Columns]) -> None:
    """Record, in the caller's transaction, enqueues that were absorbed or are debounced."""
    if rows:
        times = {name: [getattr(row, name) for row in rows] for name in _TIMES}
        database.execute("absorb_enqueues", {"run": [_as_json(row) for row in rows], **times})


def create_all(database: Database) -> int:
    """Create the follow-ups whose keys are free, and return their number."""
    return sum(create_in_batches(database))


def create_in_batches(database: Database) -> Iterator[int]:
    """Do what `create_all()` does; yield how many runs each transaction has created."""
    if database.in_transaction:
        # As in a test. The keys of its own debounced runs must not look free.
        database.execute("take_keys")
    # Later records are left to the next pass. Otherwise a steady stream would keep this one from ending.
    passed, last = 0, database.value("last_absorbed") or 0
    while passed is not None and passed < last:
        before = passed
        try:
            with database.short_transaction():
                passed, created = database.one("follow_up", {"after": before})
                if created:
                    wakeups.request(database.alias)
        except DatabaseError as error:
            # Only the commit is excused, as for a locked count or a deferred constraint of the project's.
            # Later tenants go on, and the next pass tries again.
            if passed == before or sqlstates.is_unavailable(error):
                raise
            created = 0
        yield created


def _as_json(row: Columns) -> str:
    columns = {name: value for name, value in row._asdict().items() if name not in _NOT_KEPT}
    return json.dumps(columns | {"args": json.loads(row.args), "kwargs": json.loads(row.kwargs)}, default=str)
