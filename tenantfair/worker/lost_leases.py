"""Marks the leases that are no longer this worker's."""

from __future__ import annotations

from collections.abc import Sequence

from tenantfair import metrics
from tenantfair.models import Run
from tenantfair.runs.attempts.leases import held_tokens
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.worker.context import Context
from tenantfair.worker.leases import HeldLease


def check(context: Context, running: Sequence[HeldLease]) -> None:
    """Ask the database which of these leases are lost, and mark them."""
    ours = held_tokens([held.lease for held in running], using=context.config.using)
    mark(context, [held for held in running if held.lease.claim_token not in ours])


def mark(context: Context, lost: Sequence[HeldLease]) -> None:
    """Mark leases as lost, unless their tasks have ended meanwhile."""
    lost = [held for held in lost if not (held.ended or held.monitor.lost.is_set())]
    if lost:
        # A run that was interrupted or taken over gets no grace, because its next attempt would overlap.
        runs = Run.objects.using(context.config.using).filter(run_id__in=[held.lease.run_id for held in lost])
        others = set(runs.exclude(status=Run.Status.CANCELLED).values_list("run_id", flat=True))
        for held in lost:
            held.is_cancelled = held.lease.run_id not in others
    for held in filter(context.leases.lose, lost):
        metrics.increment("tenantfair_fences_lost_total", operation="heartbeat")
        message = "Run %s is no longer this worker's; its result will be dropped"
        if held.is_cancelled and held.kill_child is None:
            message += ". It was cancelled, and its task may go on for CANCEL_GRACE"
        context.log.warning("fence_lost", message, held.lease.run_id, **run_facts(held.lease))
