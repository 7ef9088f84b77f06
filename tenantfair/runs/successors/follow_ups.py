"""Gives an absorbed enqueue a run of its own if the key's run started before that enqueue was committed.

The runs of `on_end` tasks are created in the same way. `tenantfair_follow_up_on` has the rules.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Final

from django.db import DatabaseError

from tenantfair.claim import tenant_rounds
from tenantfair.db import Database, sqlstates, wakeups
from tenantfair.runs.new import Columns

# A follow-up gets a new id, and the database computes its times.
_TIMES: Final = ("run_after", "delay", "expires_at", "expires_in")
_NOT_KEPT: Final = frozenset({"run_id", *_TIMES})
_JSON_TEXTS: Final = frozenset({"args", "kwargs", "on_end", "metadata"})
_BATCH: Final = 200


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
    for shares in tenant_rounds.rounds(database, "absorbed_ids", _BATCH):
        yield from _follow_up(database, sorted(shares.values()))


def count_ends(database: Database, scope_key: str) -> int:
    """Return how many ends of a tenant's runs have yet to become runs of their `on_end` tasks."""
    return int(database.value("count_ends", {"scope_key": scope_key}))


def _follow_up(database: Database, shares: list[list[int]]) -> Iterator[int]:
    share_of = {pk: share for share in shares for pk in share}
    ids = list(share_of)
    while ids:
        passed = 0
        try:
            with database.short_transaction():
                passed, created = database.one("follow_up", {"ids": ids[:_BATCH]})
                if created:
                    wakeups.request(database.alias)
        except DatabaseError as error:
            # Only the commit is excused, as for a locked count or a deferred constraint of the project's.
            # Later tenants go on, and the next pass tries again.
            if not passed or sqlstates.is_unavailable(error):
                raise
            created = 0
        if passed < len(ids[:_BATCH]) and (done := (share := share_of[ids[passed]]).index(ids[passed])):
            # The call has stopped inside a share, whose rest waits for the next round.
            passed += len(share) - done
            del share[done:]
        del ids[:passed]
        yield created


def _as_json(row: Columns) -> str:
    columns = {
        name: json.loads(value) if name in _JSON_TEXTS else value
        for name, value in row._asdict().items()
        if name not in _NOT_KEPT and value is not None
    }
    return json.dumps(columns, default=str)
