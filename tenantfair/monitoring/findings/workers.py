"""The rules about workers that are missing or start nothing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Final

from tenantfair.monitoring.figures import Figures, Running
from tenantfair.monitoring.findings.records import Kind, Problem, Thresholds
from tenantfair.monitoring.loads import Count, Wait

# So many waiting tenants outnumber any threads, because a large domain shows only a sample of them.
_CROWD: Final = 50


def missing(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find too few live workers; for some tenants, a due run that no worker serves."""
    if figures.among is not None:
        if wait := figures.worst_waits().get("no_worker"):
            yield Problem("no_worker", wait.wait.total_seconds(), 0, "No worker serves a due run.", wait)
        return
    live, least = figures.totals.live_workers, thresholds.min_workers or 0
    if live == 0 < least:
        yield Problem("no_worker", live, least, f"No worker is alive. Due runs: {figures.totals.due}.")
    elif live < least:
        yield Problem("too_few_workers", live, least, f"Live workers: {live}, fewer than {least}.")


def stalls(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find a tenant that could start a run and gets no start, unless it only waits for its turn."""
    if (most := thresholds.max_stall) is None or figures.among is not None:
        return
    worst: dict[Kind, Wait] = {}
    waits = [*figures.waits(), *_behind_hung_threads(figures, thresholds)]
    stalled = [wait for wait in waits if wait.stalled_for > most]
    moving = {queue for queue in {wait.queue for wait in stalled} if _has_starts(figures, queue, most)}
    in_line = sum(wait.queue in moving for wait in stalled)
    for wait in sorted(stalled, key=lambda wait: wait.stalled_for, reverse=True):
        # Between two short runs a worker reports a free thread, however many tenants wait for it.
        threads = sum(worker.threads for worker in figures.capacity.serving(wait.queue))
        is_crowded = wait.cause == "workers_full" or in_line >= min(threads + 1, _CROWD)
        if not (is_crowded and wait.queue in moving):
            is_unserved = wait.cause == "no_worker" and wait.queue and figures.totals.live_workers > 0
            worst.setdefault("queue_unserved" if is_unserved else "stalled", wait)
    for kind, wait in worst.items():
        seconds = wait.stalled_for.total_seconds()
        if kind == "queue_unserved":
            message = f"No worker serves the queue {wait.queue!r}, where a run has waited {seconds:.0f} s."
        else:
            message = f"A tenant that could start a run has had no start for {seconds:.0f} s ({wait.cause})."
        yield with_holder(Problem(kind, seconds, most.total_seconds(), message, wait), figures, most)


def _behind_hung_threads(figures: Figures, thresholds: Thresholds) -> Iterator[Wait]:
    """Yield the waits for workers whose runs are all too slow, unless one tenant waits only for itself."""
    full = [wait for wait in figures.waits() if wait.cause == "workers_full"]
    oldest = {wait.queue: wait for wait in sorted(full, key=lambda wait: wait.wait)}
    for queue, wait in oldest.items():
        running, most = _running_for(figures, queue), thresholds.max_run_time
        is_alone = wait.scope_key and all(run.scope_key == wait.scope_key for run in running)
        if running and most is not None and running[-1].age > most and not is_alone:
            yield replace(wait, stalled_for=min(wait.wait, running[-1].age))


def _running_for(figures: Figures, queue: str | None) -> list[Running]:
    """Return the runs in the queues that share workers with `queue`, the longest running first."""
    served = {worker.queues for worker in figures.capacity.serving(queue)}
    return [
        run
        for run in figures.running
        if not run.has_expired and any(queues is None or run.queue_name in queues for queues in served)
    ]


def _has_starts(figures: Figures, queue: str | None, within: timedelta) -> bool:
    """Return whether the workers of `queue` have started a run lately."""
    capacity, last_start = figures.capacity, figures.totals.last_start
    if last_start and 0 < len(capacity.serving(queue)) == len(capacity.workers):
        return figures.now - last_start < within
    return any(run.age < within for run in _running_for(figures, queue))


def with_holder(problem: Problem, figures: Figures, longer_than: timedelta) -> Problem:
    """Add the task and tenant whose long runs hold most of the threads that the problem's wait is for."""
    if problem.wait is None or problem.wait.cause != "workers_full":
        return problem
    running = _running_for(figures, problem.wait.queue)
    long = [run for run in running if run.age > longer_than]
    if 2 * len(long) <= len(running):
        return problem
    [(tenant, held)] = Counter(run.scope_key for run in long).most_common(1)
    held_by = tenant if tenant and 2 * held > len(running) else None
    [(task, _)] = Counter(run.task_path for run in long if held_by in (None, run.scope_key)).most_common(1)
    message = f"{problem.message} Long runs of {task} hold the threads."
    return replace(problem, message=message, task_path=task, held_by=held_by)


def long_waits(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find a long wait that no limit explains."""
    worst = max(figures.waits(), key=lambda wait: wait.unexplained, default=None)
    if worst and thresholds.max_wait is not None and worst.unexplained > thresholds.max_wait:
        seconds = worst.unexplained.total_seconds()
        message = f"A due run has waited {seconds:.0f} s, and no limit holds it back ({worst.cause})."
        yield Problem("long_wait", seconds, thresholds.max_wait.total_seconds(), message, worst)


def counts(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find too many expired leases or due runs."""
    if figures.among is None:
        expired, due = figures.totals.expired_leases, figures.totals.due
    else:
        expired, due = (
            Count(sum(int(tenant.counts[state]) for tenant in figures.tenants))
            for state in ("expired", "due")
        )
    if (most := thresholds.max_expired_leases) is not None and expired.value > most:
        message = f"Runs whose lease has expired: {expired}."
        # One task behind many of them may be what kills the workers.
        tasks = Counter(run.task_path for run in figures.running if run.has_expired)
        found = Problem("expired_leases", expired.value, most, message, is_lower_bound=not expired.is_exact)
        yield replace(found, task_path=max(tasks, key=tasks.__getitem__, default=""))
    if (most := thresholds.max_due) is not None and due.value > most:
        yield Problem("backlog", due.value, most, f"Due runs: {due}, more than {most}.")


def listeners(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find workers that should get notifications and only poll."""
    if figures.among is None and (down := figures.totals.listeners_down):
        yield Problem("listener_down", down, 0, f"Workers that get no notifications: {down}.")


def retiring(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find workers that are being stopped or replaced, and still have runs."""
    if figures.among is None and (count := figures.totals.retiring_workers):
        yield Problem("workers_retiring", count, 0, f"Workers that only wait for their last runs: {count}.")
