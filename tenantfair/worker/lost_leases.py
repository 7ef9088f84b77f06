"""Marks the leases that are no longer this worker's, and keeps cancelled tasks from filling the reserve.

A cancel frees the tenant's slot at once, but with CANCEL_GRACE the task keeps its thread. A tenant that
cancels and enqueues in a loop would so get every thread. From its second cancelled task on, its next runs are
isolated instead, because a task process stops at once. One cancel is not worth the memory of those processes,
unless the next run takes a thread of the reserve.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from django.db import Error

from tenantfair import metrics
from tenantfair.models import Run
from tenantfair.runs.attempts.leases import held_tokens
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.worker.connections.availability import DISPATCHER
from tenantfair.worker.context import Context
from tenantfair.worker.leases import HeldLease

_REFILL_SECONDS: Final = 0.25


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


def note_cancels(context: Context, claimed: Sequence[HeldLease]) -> None:
    """Set `follows_cancel` on the leases of a claim, which have their threads but are not launched yet."""
    settings, threads = context.config.settings, context.threads
    if not claimed or not settings.has_tenants:
        return
    # The heartbeat takes seconds to notice. A claim that only replaces a task that has ended saves the query.
    if threads.pool.idle < threads.kept or time.monotonic() - threads.pool.last_end > _REFILL_SECONDS:
        tenants = {held.lease.tenant_id for held in claimed}
        earlier = set(context.leases.unconcluded()).difference(claimed)
        if own := [held for held in earlier if held.lease.tenant_id in tenants and not held.is_cancelled]:
            with suppress(Error), context.connections.deadline(DISPATCHER):  # the next claim reports it
                check(context, own)
    cancelling = Counter(held.lease.tenant_id for held in context.leases.in_grace())
    uses_reserve = threads.board is None and threads.pool.idle < threads.kept
    for held in claimed:
        # A lease that was claimed ahead gets no thread of the reserve.
        is_on_reserve = uses_reserve and held.has_thread
        held.follows_cancel = cancelling[held.lease.tenant_id] >= (1 if is_on_reserve else 2)
