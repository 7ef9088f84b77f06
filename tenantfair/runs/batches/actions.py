"""Cancels or retries a batch."""

from __future__ import annotations

from uuid import UUID

from django.db import transaction
from django.db.models import QuerySet

from tenantfair import audit
from tenantfair.exceptions import BatchClosed, RunBusy
from tenantfair.models import Run
from tenantfair.runs import bulk
from tenantfair.runs.batches import marking
from tenantfair.runs.batches.reading import BatchView, locate
from tenantfair.runs.bulk import BulkResult
from tenantfair.runs.states import CANCEL, RETRY, Transition, ids_in_states
from tenantfair.tenants import TENANTLESS_SCOPE


def cancel_batch(batch_id: UUID | str, *, actor: str | None = None, using: str | None = None) -> BulkResult:
    """Cancel an open batch, so that no stage and no `on_failure` run follows, and then its unfinished runs.

    A batch that has ended keeps its state, but its `on_failure` run is cancelled. Call it again if runs were
    `locked`. Raises `BatchNotFound`, and `RunBusy` as a move begins to hand the batch over.
    """
    if actor is not None:
        audit.validate_actor(actor)
    database, batch = locate(batch_id, using)
    runs = Run.objects.using(database.alias).filter(batch_id=batch.batch_id)

    def cancel_latecomers() -> None:
        if ids_in_states(runs, CANCEL.states):
            _change(CANCEL, batch, runs, actor)

    if not marking.mark_cancelled(database, batch.tenant_id or TENANTLESS_SCOPE, batch.batch_id):
        return bulk.all_locked(CANCEL, runs)
    if database.connection.in_atomic_block:
        # Until the caller commits the mark, other commits can still add runs.
        transaction.on_commit(cancel_latecomers, using=database.alias, robust=True)
    return _change(CANCEL, batch, runs, actor)


def retry_batch(batch_id: UUID | str, *, actor: str | None = None, using: str | None = None) -> BulkResult:
    """Queue the failed and poisoned members of a batch again, so that it can still reach its next stage.

    A stage that the database has refused is tried again too. Raises `BatchClosed` for a cancelled batch,
    `BatchNotFound`, and `RunBusy` while a move hands the batch over.
    """
    database, batch = locate(batch_id, using, whole=True)
    if batch.state == "cancelled":
        raise BatchClosed(batch.batch_id, batch.state)
    members = Run.objects.using(database.alias).filter(batch_id=batch.batch_id, batch_stage__isnull=False)
    result = _change(RETRY, batch, members, actor)
    if batch.stage_error is not None and not marking.review(database, batch.batch_id):
        raise RunBusy(batch.batch_id)
    return result


def _change(transition: Transition, batch: BatchView, runs: QuerySet[Run], actor: str | None) -> BulkResult:
    scope_key = batch.tenant_id or TENANTLESS_SCOPE
    with audit.acting_as_given(actor):
        return bulk.change_all(transition, runs, scope_key=scope_key, filters={"batch": str(batch.batch_id)})
