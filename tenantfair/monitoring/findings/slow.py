"""The warnings about a run or a batch that takes very long, and about runs that start very late."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Final

from tenantfair.db import Database
from tenantfair.models.batches import BATCH_STATE, Batch
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.culprits import with_holder, with_queue, with_slowed_task
from tenantfair.monitoring.findings.records import Kind, Problem, Thresholds
from tenantfair.monitoring.loads import TenantLoad, Wait

_LONG_WAIT: Final = timedelta(minutes=15)
_LONG_WAIT_IF_GROWING: Final = timedelta(minutes=2)
# A tenant whose newest due run is older gets no more work.
_LAST_ARRIVAL: Final = timedelta(minutes=5)
_FOR_THREADS: Final = frozenset({"workers_full", "awaiting_turn"})


def runs(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find the attempt that has been running longest, if that is too long."""
    if (most := thresholds.max_run_time) is None:
        return
    if run := next((run for run in figures.running if run.age > most and not run.has_expired), None):
        seconds = run.age.total_seconds()
        message = f"The run {run.run_id} of {run.task_path} has been running for {seconds:.0f} s."
        found = Problem("slow_run", seconds, most.total_seconds(), message)
        yield replace(found, task_path=run.task_path, scope_key=run.scope_key, pk=run.pk)


def batches(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find the batch that has been open longest, if that is too long."""
    if (most := thresholds.max_batch_age) is None or "tenantfair_batch" not in figures.readable:
        return
    old = Batch.objects.using(figures.using).alias(state=BATCH_STATE)
    old = old.filter(state__range=("open", "open"), enqueued_at__lt=figures.now - most)
    if figures.among is not None:
        old = old.filter(scope_key__in=figures.among.values("pk"))
    # With the state as a range and in the order, the planner cannot walk all batches by time.
    ordered = old.order_by("state", "enqueued_at")
    for pk, scope_key, since in ordered.values_list("pk", "scope_key", "enqueued_at")[:1]:
        seconds = (figures.now - since).total_seconds()
        message = f"The batch {pk} has been open for {seconds:.0f} s."
        yield Problem("old_batch", seconds, most.total_seconds(), message, scope_key=scope_key, name=str(pk))


def starts(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find a backlog that grows or stands still: for lack of threads, or at a limit despite free ones."""
    growth, is_shrinking = figures.trend.growth, figures.trend.is_shrinking
    late = [
        wait
        for tenant in figures.tenants
        for wait in tenant.waits
        if _is_behind(tenant, wait, is_growing=growth > 0, is_shrinking=is_shrinking)
    ]
    late.sort(key=lambda wait: wait.since)
    if figures.among is None and (for_threads := [wait for wait in late if wait.cause in _FOR_THREADS]):
        found = with_queue(_of_wait("workers_behind", "for a thread", for_threads[0], growth))
        yield _with_cause(found, for_threads, figures)
    limited = (wait for wait in late if wait.cause == "at_cap" or (growth and wait.cause == "rate_limited"))
    if held := next(_behind_a_held_cap(figures, thresholds), None):
        yield held
    elif wait := next((wait for wait in limited if wait.workers == "awaiting_turn"), None):
        where = f" in the queue {wait.queue!r}" if wait.queue else ""
        yield _of_wait(
            "long_at_cap", f"at a limit ({wait.cause}){where}, while threads are free", wait, growth
        )
    else:
        yield from sorted(_behind_keys(figures), key=lambda found: -found.value)[:1]


def _behind_keys(figures: Figures) -> Iterator[Problem]:
    """Find the old backlogs behind serial keys, unless the runs in front are held up as well."""
    for tenant in figures.tenants:
        held_up = {
            wait.queue
            for wait in tenant.waits
            if wait.cause in {"paused", "no_worker"}
            or (wait.cause != "behind_key" and wait.wait > _LONG_WAIT)
        }
        for wait in tenant.waits:
            if wait.cause == "behind_key" and wait.wait > _LONG_WAIT and not held_up & {wait.queue, None}:
                seconds = wait.wait.total_seconds()
                message = (
                    f"A run has waited {seconds:.0f} s for its serial key in the queue {wait.queue!r}."
                    f" Runs of its tenant that wait for a key: {tenant.behind_keys}."
                )
                yield Problem("long_at_cap", seconds, _LONG_WAIT.total_seconds(), message, wait)


def _with_cause(found: Problem, late: list[Wait], figures: Figures) -> Problem:
    """Add what fills the threads, unless there are simply too few."""
    if (held := with_holder(found, figures, timedelta(seconds=found.threshold))).has_long_runs:
        return held
    if (slowed := with_slowed_task(found, figures)).slowdown:
        return slowed
    # The others are served in time, so more threads would go to this tenant alone.
    first = late[0].scope_key
    due = next(int(tenant.backlog) for tenant in figures.tenants if tenant.scope_key == first)
    if first and all(wait.scope_key == first for wait in late) and 2 * due > int(figures.totals.due):
        return replace(found, message=f"{found.message} Most due runs are one tenant's.", scope_key=first)
    return found


def _behind_a_held_cap(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find the tenants that wait for a queue's shared cap, which another tenant's long runs fill."""
    if (most := thresholds.max_stall) is None or figures.among is not None:
        return
    waits = [wait for wait in figures.waits() if wait.cause == "at_cap" and wait.wait > most]
    waits.sort(key=lambda wait: wait.since)
    database = Database(figures.using)
    # By queue, the age of its youngest run. It spares a statement for each queue that moves.
    ages = {run.queue_name: run.age for run in figures.running if not run.has_expired} if waits else {}
    for queue in dict.fromkeys(wait.queue for wait in waits if ages.get(wait.queue or "", most) > most):
        for holder, task in database.rows("queue_holder", {"queue": queue, "age": most}):
            for wait in (wait for wait in waits if wait.queue == queue and wait.scope_key != holder):
                seconds = wait.wait.total_seconds()
                message = (
                    f"A run has waited {seconds:.0f} s for the shared cap of the queue {queue!r}."
                    f" Another tenant's long runs of {task} hold it."
                )
                found = Problem("long_at_cap", seconds, most.total_seconds(), message, wait)
                yield replace(found, task_path=task, held_by=holder, has_long_runs=True)


def _is_behind(tenant: TenantLoad, wait: Wait, *, is_growing: bool, is_shrinking: bool) -> bool:
    gets_more = tenant.since_arrival is not None and tenant.since_arrival < _LAST_ARRIVAL
    if is_growing and gets_more:
        return wait.wait > _LONG_WAIT_IF_GROWING
    if tenant.since_finish is not None and tenant.since_finish < _LONG_WAIT:
        drains = is_shrinking or not gets_more
    else:
        # Its first turn comes nearer as the backlog of all shrinks. That does not help it at a limit.
        drains = is_shrinking and wait.cause in _FOR_THREADS
    return wait.wait > _LONG_WAIT and not drains


def _of_wait(kind: Kind, what: str, wait: Wait, growth: float) -> Problem:
    seconds, limit = wait.wait.total_seconds(), _LONG_WAIT_IF_GROWING if growth else _LONG_WAIT
    trend = f"grows by {growth:.0f} runs a minute" if growth else "is not draining"
    message = f"A run has waited {seconds:.0f} s {what}. The backlog {trend}."
    return Problem(kind, seconds, limit.total_seconds(), message, wait, growth=growth)
