"""The warnings about work that is never done: runs that expire, and enqueues that a quota refuses."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from tenantfair.db.plans import pk_in, without_indexes
from tenantfair.models.runs import FINISHED_IN_UTC, Run
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.failures import of_runs
from tenantfair.monitoring.findings.records import Problem, Thresholds
from tenantfair.runs.states import SLICES
from tenantfair.runs.upkeep.expiring import HAS_EXPIRED

# How many cancelled runs are examined in each of two indexes.
_EXAMINED: Final = 500


def expired(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find runs that have expired in the last hour."""
    since = figures.now - timedelta(hours=1)
    # The index by time lacks the members of batches, and the one by id lacks the order of time.
    by_id = SLICES["cancelled"].of(Run.objects.using(figures.using), None)
    by_time = by_id.filter(batch_id=None, finished_at__isnull=False).order_by(FINISHED_IN_UTC.desc())
    first, second = (runs.values_list("pk", "finished_at")[:_EXAMINED] for runs in (by_id, by_time))
    if not (keys := {pk for pk, at in first.union(second, all=True) if at and at >= since}):
        return
    runs = without_indexes(figures.runs.filter(HAS_EXPIRED)).filter(pk_in(keys))
    if rows := [dict(row) for row in runs.values("pk", "task_path", "scope_key")]:
        is_cut = len(keys) >= _EXAMINED
        text = f"Runs that expired in the last hour: {len(rows)}{'+' * is_cut}."
        yield of_runs("runs_expired", rows, text, figures, since=since, is_cut=is_cut)


def quotas(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find the largest of the tenants whose backlog quota is full, or nearly so."""
    if full := [tenant for tenant in figures.tenants if tenant.is_near_quota]:
        worst = max(full, key=lambda tenant: tenant.unfinished)
        message = f"A tenant has {worst.unfinished} unfinished runs, and its quota allows {worst.quota}."
        message += f" Others like it: {len(full) - 1}." if len(full) > 1 else ""
        yield Problem("quota_full", worst.unfinished, worst.quota or 0, message, scope_key=worst.scope_key)
