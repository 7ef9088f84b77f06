"""Finds the cancelled runs whose tasks may still execute. A cancel clears the claim, so only workers know."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import Final
from uuid import UUID

from django.db.models import Exists, Func, OuterRef, QuerySet, TextField
from django.db.models.fields.json import KT
from django.db.models.functions import Now

from tenantfair.db import Database
from tenantfair.models import Run, WorkerStatus
from tenantfair.models.monitoring import SILENCE_LIMIT

# A report that is written this soon after a claim may not list its runs yet.
_START_DELAY: Final = timedelta(seconds=1)


def reported(runs: QuerySet[Run], aliases: Iterable[str]) -> set[UUID]:
    """Return the ids of the cancelled `runs` that a live worker of these databases executes."""
    workers = WorkerStatus.objects.live().values_list("run_ids", flat=True)
    held = [
        run_id
        for alias in filter(_may_read_workers, aliases)
        for ids in workers.using(alias)
        for run_id in ids
    ]
    return set(runs.filter(status=Run.Status.CANCELLED, run_id__in=held).values_list("run_id", flat=True))


def unreported(runs: QuerySet[Run]) -> set[UUID]:
    """Return the ids of the cancelled `runs` that a live worker has started since its last report."""
    # A run has its worker's `application_name`, which PostgreSQL cuts to the length of a name.
    name = Func("worker_id", template="%(expressions)s::name::text", output_field=TextField())
    workers = WorkerStatus.objects.live().alias(name=name)
    silent = workers.filter(name=OuterRef("worker"), seen_at__lt=OuterRef("last_attempted_at") + _START_DELAY)
    recent = runs.filter(status=Run.Status.CANCELLED, finished_at__gt=Now() - SILENCE_LIMIT)
    started = recent.alias(worker=KT("worker_ids__-1")).filter(Exists(silent))
    return set(started.values_list("run_id", flat=True)) if _may_read_workers(runs.db) else set()


def _may_read_workers(alias: str) -> bool:
    return bool(Database(alias).value("may_read_workers"))
