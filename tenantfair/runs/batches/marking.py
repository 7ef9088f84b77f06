"""Changes batches by notes, which the commit applies once it holds the tenant's count.

An UPDATE would lock the batch's row before the count, and keep outcomes waiting until the caller commits.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from uuid import UUID

from django.db import OperationalError

from tenantfair.db import Database
from tenantfair.exceptions import BatchClosed
from tenantfair.runs.batches.reading import BatchView, read_settled

# Each waits up to 250 ms for the count.
_TRIES: Final = 4


def mark_cancelled(database: Database, scope_key: str, batch_id: UUID | None = None) -> bool:
    """Cancel a tenant's open batches, or one of them, but no run. Return False if the count stays locked."""
    return _note(database, "cancel_batches", {"scope_key": scope_key, "batch_id": batch_id})


def review(database: Database, batch_id: UUID) -> bool:
    """Let a batch go on if it has no unfinished member. Return False if the count stays locked."""
    return _note(database, "review_batch", {"batch_id": batch_id, "adds_to": None})


def require_open_until_commit(database: Database, batch_id: UUID) -> BatchView:
    """Return an open batch, or raise `BatchClosed`. The commit fails with 40001 if its stage ends first."""
    batch = read_settled(database, batch_id)
    if batch.state != "open":
        raise BatchClosed(batch_id, batch.state)
    database.execute("review_batch", {"batch_id": batch_id, "adds_to": batch.stage})
    return batch


def _note(database: Database, statement: str, params: Mapping[str, object]) -> bool:
    for _ in range(_TRIES):
        try:
            with database.short_transaction():
                database.execute(statement, params)
        except OperationalError as error:
            if not database.is_contention(error):
                raise
        else:
            return True
    return False
