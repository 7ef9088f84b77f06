"""Writes the table of workers, and asks a worker to drain."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from django.db import transaction
from django.db.models import QuerySet
from django.db.models.functions import Now

from tenantfair import audit, databases
from tenantfair.databases import on_each
from tenantfair.exceptions import InvalidOption, WorkerNotFound
from tenantfair.models import WorkerStatus
from tenantfair.models.monitoring import DEAD_KEPT
from tenantfair.monitoring._reports import send


def request_drain(worker_id: str, *, using: str | None = None) -> int:
    """Ask the live workers with this id to act as on SIGTERM, and return how many there are.

    They notice within five seconds. Without `using`, each database is asked. Raises `WorkerNotFound` if
    there is none.
    """
    if not isinstance(worker_id, str) or not worker_id.isprintable():
        raise InvalidOption("worker_id", f"a worker id is printable text, not {worker_id!r:.80}")
    chosen = WorkerStatus.objects.filter(worker_id=worker_id)
    # A worker that serves several databases has a row on each.
    if asked := max(
        on_each(lambda alias: ask_to_drain(chosen.using(databases.get(alias).alias)), using).values()
    ):
        return asked
    raise WorkerNotFound(worker_id)


def ask_to_drain(chosen: QuerySet[WorkerStatus]) -> int:
    """Ask the live workers among `chosen` to drain, record that in the history, and return their number."""
    workers = WorkerStatus.objects.using(chosen.db)
    with transaction.atomic(using=chosen.db):
        live = list(workers.live().filter(pk__in=chosen.values("pk")).order_by("pk").select_for_update())
        for worker in live:
            if worker.drain_requested_at is None:
                workers.filter(pk=worker.pk).update(drain_requested_at=Now())
                facts = {"worker": worker.worker_id, "host": worker.host, "pid": worker.pid}
                audit.record("drain_worker", using=chosen.db, after=facts)
    return len(live)


@dataclass(frozen=True, kw_only=True)
class Status:
    """What a worker says about itself: the columns of `WorkerStatus`."""

    id: UUID
    worker_id: str
    host: str
    pid: int
    version: str
    queues: list[str] | None
    threads: int
    busy: int
    run_ids: list[UUID]
    is_listening: bool | None
    is_draining: bool


def report(status: Status, *, uptime: timedelta, using: str) -> bool:
    """Write a worker's row, and return whether the worker has been asked to drain."""
    return send("worker_report", vars(status) | {"uptime": uptime}, using=using) == (True,)


def delete(status_id: UUID, *, using: str) -> None:
    """Delete the row of a worker that has stopped."""
    send("worker_delete", {"id": status_id}, using=using)


def prune(*, using: str) -> None:
    """Delete the rows of workers that have long been dead."""
    send("worker_prune", {"kept": DEAD_KEPT}, using=using)
