"""Finds and corrects the batches whose row contradicts their runs."""

from __future__ import annotations

from typing import Final, NamedTuple
from uuid import UUID

from django.db.models.functions import Now

from tenantfair.core.display import scope_label
from tenantfair.db import Database
from tenantfair.models import Batch

_COUNTS: Final = ("unfinished", "completed", "failed", "cancelled")


class Miscount(NamedTuple):
    """A batch with its stored and its right counts. The stored ones are None if its row is missing."""

    batch_id: UUID
    scope_key: str
    stored: list[int | None]
    counted: list[int]

    def __str__(self) -> str:
        name = f"{self.batch_id} of {scope_label(self.scope_key)}"
        if self.stored[0] is None:
            return f"{name} has runs and no row"
        counts = zip(_COUNTS, self.stored, self.counted, strict=True)
        wrong = [
            f"counts {stored} {what} and has {right}" for what, stored, right in counts if stored != right
        ]
        state = (
            "has ended with unfinished members" if self.counted[0] else "is open with no unfinished member"
        )
        return f"{name} {', '.join(wrong) or state}"


def miscounts(database: Database, scopes: list[str] | None = None) -> list[Miscount]:
    """Return the wrong batches of some tenants, or of all."""
    if scopes == [] or not database.value("has_batches"):
        return []
    return [Miscount(*row) for row in database.rows("doctor_batches", {"scopes": scopes})]


def correct(database: Database, batch: Miscount) -> None:
    """Store the right counts, and let the commit start a stage that is due. The tenant's count is locked."""
    counts = dict(zip(_COUNTS, batch.counted, strict=True))
    batches = Batch.objects.using(database.alias)
    if not batches.filter(pk=batch.batch_id).update(**counts):
        # Its later stages are lost, so it must not read as completed.
        batches.create(batch_id=batch.batch_id, scope_key=batch.scope_key, cancelled_at=Now(), **counts)
    database.execute("review_batch", {"batch_id": batch.batch_id, "adds_to": None})
