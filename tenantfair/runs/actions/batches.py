"""Cancels or retries a batch."""

from __future__ import annotations

from dataclasses import replace
from typing import Any
from uuid import UUID

from django.db.models import Q

from tenantfair import audit
from tenantfair.exceptions import BatchClosed, RunBusy
from tenantfair.models import Batch, Run
from tenantfair.runs.actions import bulk
from tenantfair.runs.actions.bulk import BulkResult
from tenantfair.runs.batches import marking
from tenantfair.runs.batches.reading import BatchView, locate, owned_id
from tenantfair.runs.outcomes import UNSET
from tenantfair.runs.reading.owners import Owner
from tenantfair.runs.states import CANCEL, RETRY
from tenantfair.runs.upkeep.expiring import HAS_EXPIRED
from tenantfair.tenants import TENANTLESS_SCOPE


def cancel_batch(
    batch_id: UUID | str, *, actor: str | None = None, tenant_id: Owner = UNSET, using: str | None = None
) -> BulkResult:
    """Cancel an open batch, so that no stage and no `on_failure` run follows, and then its unfinished runs.

    A batch that has ended keeps its state, but its `on_failure` run is cancelled. Call it again if runs were
    `locked`. Raises `BatchNotFound`, and `RunBusy` as a move begins to hand the batch over.
    """
    with audit.acting_as_given(actor):
        return cancel(owned_id(batch_id, tenant_id, using), using)


def retry_batch(
    batch_id: UUID | str, *, actor: str | None = None, tenant_id: Owner = UNSET, using: str | None = None
) -> BulkResult:
    """Queue the failed and poisoned members of a batch again, so that it can still reach its next stage.

    Expired members are queued too, without their expiry, unless the batch allows failures. A stage or an
    `on_failure` run that the database has refused is tried again. Raises `BatchClosed` for a cancelled batch,
    `BatchNotFound`, and `RunBusy` while a move hands the batch over.
    """
    with audit.acting_as_given(actor):
        return retry(owned_id(batch_id, tenant_id, using), using)


def cancel(batch_id: UUID | str, using: str | None, *, limit: int | None = None) -> BulkResult:
    """Do what `cancel_batch()` does. `limit` is that of `change_all()`."""
    database, batch = locate(batch_id, using)
    runs = Run.objects.using(database.alias).filter(batch_id=batch.batch_id)
    described = _described(batch)
    if not bulk.cancel_batches(database, [batch.batch_id], **described):
        return bulk.all_locked(CANCEL, runs)
    return bulk.change_all(CANCEL, runs, limit=limit, **described)


def retry(batch_id: UUID | str, using: str | None, *, limit: int | None = None) -> BulkResult:
    """Do what `retry_batch()` does. `limit` is that of `change_all()`."""
    database, batch = locate(batch_id, using, whole=True)
    if batch.state == "cancelled":
        raise BatchClosed(batch.batch_id, batch.state)
    members = Run.objects.using(database.alias).filter(batch_id=batch.batch_id, batch_stage__isnull=False)
    transition = RETRY
    if (
        batch.cancelled
        and Batch.objects.using(database.alias).filter(pk=batch.batch_id, allow_failures=False).exists()
    ):
        transition = replace(RETRY, states=(*RETRY.states, "cancelled"))
        members = members.filter(~Q(status=Run.Status.CANCELLED) | HAS_EXPIRED)
    result = bulk.change_all(transition, members, limit=limit, **_described(batch))
    if batch.stage_error is not None and not marking.review(database, batch.batch_id):
        raise RunBusy(batch.batch_id)
    return result


def _described(batch: BatchView) -> dict[str, Any]:
    """Return the arguments that describe an action on the batch in the history."""
    return {"scope_key": batch.tenant_id or TENANTLESS_SCOPE, "filters": {"batch": str(batch.batch_id)}}
