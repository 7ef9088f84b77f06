"""Writes the table of workers, and asks a worker to drain."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any
from uuid import UUID

from django.db import transaction
from django.db.models import QuerySet
from django.db.models.functions import Now

from tenantfair import audit, databases
from tenantfair.db import Database
from tenantfair.exceptions import InvalidOption, WorkerNotFound
from tenantfair.models import WorkerStatus
from tenantfair.models.monitoring import DEAD_KEPT
from tenantfair.sql import statement
from tenantfair.utils.quantities import shown


def request_drain(worker_id: str, *, using: str | None = None) -> int:
    """Ask the live workers with this id to act as on SIGTERM, and return how many there are.

    They notice within five seconds. Without `using`, each database is asked. Raises `WorkerNotFound` if
    there is none.
    """
    if not isinstance(worker_id, str) or not worker_id.isprintable():
        raise InvalidOption("worker_id", f"a worker id is printable text, not {shown(worker_id)}")
    chosen = WorkerStatus.objects.filter(worker_id=worker_id)
    # A worker that serves several databases has a row on each.
    by_alias = databases.on_each(lambda alias: ask_to_drain(chosen.using(databases.get(alias).alias)), using)
    if asked := max(by_alias.values()):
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
    """The columns of `WorkerStatus` that a worker reports."""

    id: UUID
    worker_id: str
    host: str
    pid: int
    version: str
    queues: list[str] | None
    threads: int
    busy: int
    reserve: int
    run_ids: list[UUID]
    awaited: Mapping[str, str]
    is_listening: bool | None
    is_draining: bool
    settings_digest: str
    retention: Mapping[str, float]


def report(status: Status, *, uptime: timedelta, using: str) -> bool:
    """Write a worker's row, and return whether the worker has been asked to drain."""
    params = vars(status) | {"uptime": uptime, "retention": json.dumps(dict(status.retention))}
    params["awaited"] = json.dumps(status.awaited)
    return send_report(Database(using), "worker_report", params) == (True,)


def longest_retention(ages: Mapping[str, float], *, using: str) -> dict[str, float]:
    """Raise each age to the longest of any live worker, so that none prunes what another is to keep."""
    others: list[Any] = []
    if Database(using).value("may_read_workers"):
        reported = WorkerStatus.objects.using(using).live().filter(retention__isnull=False)
        others = list(reported.values_list("retention", flat=True).distinct())
    return {state: max(each.get(state, 0) for each in (ages, *others)) for state in ages}


def delete(status_id: UUID, *, using: str) -> None:
    """Delete the row of a worker that has stopped."""
    send_report(Database(using), "worker_delete", {"id": status_id})


def prune(*, using: str) -> bool:
    """Delete the rows of workers that have long been dead, and return whether there were any."""
    return send_report(Database(using), "worker_prune", {"kept": DEAD_KEPT}) is not None


def send_report(database: Database, name: str, params: Mapping[str, Any]) -> tuple[Any, ...] | None:
    """Run the SQL file `name` with a short lock timeout, and return the first row of its last statement."""
    rows = database.in_one_message(statement("report_settings") + statement(name), params)
    return tuple(rows[0].values()) if rows else None
