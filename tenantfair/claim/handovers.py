"""Passes on the serial keys, and wakes the runs and batches, that had to wait for a lock or for a place."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Final

from django.db import DatabaseError

from tenantfair.claim import tenant_rounds
from tenantfair.db import Database, sqlstates, wakeups

_BATCH_KEYS: Final = 100


def pass_on_in_batches(database: Database, now: datetime | None = None) -> Iterator[None]:
    """Try the open handovers again. A tenant's backlog, locked count or refused write stops no other."""
    refusal: DatabaseError | None = None
    rounds = tenant_rounds.rounds(database, "due_handovers", _BATCH_KEYS, now=now)
    for scope_key, keys in (turn for shares in rounds for turn in shares.items()):
        try:
            with database.short_transaction():
                note(database, scope_key, keys, now)
                database.execute("fold_counts")  # a test's transaction never commits
                wakeups.request(database.alias)
        except DatabaseError as error:
            if sqlstates.sqlstate(error) != sqlstates.LOCK_NOT_AVAILABLE:
                if sqlstates.is_unavailable(error):
                    raise
                refusal = error
        yield
    if refusal is not None:
        raise refusal


def note(database: Database, scope_key: str, keys: list[str], now: datetime | None = None) -> None:
    """Have the commit pass on those of a tenant's keys that are free."""
    database.execute("retry_handovers", {"scope_key": scope_key, "keys": keys, "now": now})
