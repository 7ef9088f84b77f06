"""Changes batches by notes, which the commit applies once it holds the tenant's count.

An UPDATE would lock the batch's row before the count, and keep outcomes waiting until the caller commits.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final
from uuid import UUID

from django.db import OperationalError

from tenantfair.db import Database
from tenantfair.exceptions import BatchClosed
from tenantfair.runs.batches.reading import BatchView, read_for_change

# Each waits up to 250 ms for the count.
_TRIES: Final = 4


def mark_cancelled(
    database: Database, scope_key: str | None, batch_ids: Collection[UUID] | None = None
) -> list[UUID] | None:
    """Cancel the given open batches, or else all of a tenant's, but no run.

    Return the ids of those that it has cancelled, or None if the count stays locked.
    """
    named = None if batch_ids is None else list(batch_ids)
    rows = _note(database, "cancel_batches", {"scope_key": scope_key, "batch_ids": named})
    return None if rows is None else [batch_id for (batch_id,) in rows]


def cancelled_among(database: Database, batch_ids: Collection[UUID | None]) -> set[UUID]:
    """Return those of the batches that are cancelled, if only by the caller's open transaction."""
    named = [batch_id for batch_id in set(batch_ids) if batch_id is not None]
    rows = database.rows("cancelled_batches", {"batch_ids": named}) if named else []
    return {batch_id for (batch_id,) in rows}


def review(database: Database, batch_id: UUID) -> bool:
    """Let a batch go on if it has no unfinished member. Return False if the count stays locked."""
    return _note(database, "review_batch", {"batch_id": batch_id, "adds_to": None}) is not None


def require_open_until_commit(database: Database, batch_id: UUID) -> BatchView:
    """Return an open batch, or raise `BatchClosed`. The commit fails with 40001 if its stage ends first."""
    batch = read_for_change(database, batch_id)
    if batch.state != "open":
        raise BatchClosed(batch_id, batch.state)
    database.execute("review_batch", {"batch_id": batch_id, "adds_to": batch.stage})
    return batch


def _note(database: Database, statement: str, params: Mapping[str, object]) -> list[Any] | None:
    for _ in range(_TRIES):
        try:
            with database.short_transaction():
                rows = database.rows(statement, params)
        except OperationalError as error:
            if not database.is_contention(error):
                raise
        else:
            return rows
    return None
