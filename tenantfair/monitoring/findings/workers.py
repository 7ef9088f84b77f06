"""The rules about missing workers, and the counts that a probe may bound."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Final

from tenantfair.models.monitoring import REPORT_INTERVAL, SILENCE_LIMIT
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.culprits import majority, with_blocker, with_queue
from tenantfair.monitoring.findings.records import Problem, Thresholds
from tenantfair.monitoring.loads import Count

# Workers keep dying if so many have died one after another, and the last of them so recently.
_DEATHS_IN_A_ROW: Final = 3
_LAST_DEATH: Final = timedelta(minutes=15)


def missing(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find too few live workers; for some tenants, a due run that no worker serves."""
    if figures.among is not None:
        if wait := figures.worst_waits().get("no_worker"):
            yield Problem("no_worker", wait.wait.total_seconds(), 0, "No worker serves a due run.", wait)
        return
    live, least = figures.totals.live_workers, thresholds.min_workers or 0
    if live == 0 < least:
        message = f"No worker is alive. Due runs: {figures.totals.due}."
        yield with_blocker(Problem("no_worker", live, least, message), figures)
    elif live < least:
        yield Problem("too_few_workers", live, least, f"Live workers: {live}, fewer than {least}.")


def long_waits(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    worst = max(figures.waits(), key=lambda wait: wait.unexplained, default=None)
    if worst and thresholds.max_wait is not None and worst.unexplained > thresholds.max_wait:
        seconds = worst.unexplained.total_seconds()
        message = f"A due run has waited {seconds:.0f} s, and no limit holds it back ({worst.cause})."
        yield with_queue(Problem("long_wait", seconds, thresholds.max_wait.total_seconds(), message, worst))


def counts(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    if figures.among is None:
        expired, due = figures.totals.expired_leases, figures.totals.due
    else:
        expired, due = (
            Count(sum(int(tenant.counts[state]) for tenant in figures.tenants))
            for state in ("expired", "due")
        )
    if (most := thresholds.max_expired_leases) is not None and expired.value > most:
        message = f"Runs whose lease has expired: {expired}."
        # One task behind most of them may be what kills the workers.
        task = majority(run.task_path for run in figures.running if run.has_expired)
        found = Problem("expired_leases", expired.value, most, message, is_lower_bound=not expired.is_exact)
        yield replace(found, task_path=task)
    if (most := thresholds.max_due) is not None and due.value > most:
        yield Problem("backlog", due.value, most, f"Due runs: {due}, more than {most}.")


def listeners(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    if figures.among is None and (down := figures.totals.listeners_down):
        yield Problem("listener_down", down, 0, f"Workers that get no notifications: {down}.")


def retiring(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find workers that are being stopped or replaced, and still have runs."""
    if figures.among is None and (count := figures.totals.retiring_workers):
        yield Problem("workers_retiring", count, 0, f"Workers that only wait for their last runs: {count}.")


def dying(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find workers that die, and whose successors die too. A deployment ends only workers that overlap."""
    if figures.among is not None:
        return
    dead = [each for each in figures.reports if each.silence >= SILENCE_LIMIT and not each.is_draining]
    in_a_row, since_death = 0, timedelta.max
    for worker in sorted(dead, key=lambda worker: worker.silence, reverse=True):
        # A worker lives on for a while after its last report, so deaths that close may be of one moment.
        if worker.age < since_death and worker.silence < since_death - 2 * REPORT_INTERVAL:
            in_a_row, since_death = in_a_row + 1, worker.silence
    if in_a_row >= _DEATHS_IN_A_ROW and since_death < _LAST_DEATH:
        message = (
            f"Workers keep dying: {len(dead)} were killed or crashed in the last hour."
            " Check their logs and their memory limit."
        )
        yield Problem("workers_dying", len(dead), _DEATHS_IN_A_ROW, message)
