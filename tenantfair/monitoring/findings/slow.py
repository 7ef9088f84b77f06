"""The warnings about a run that takes very long, and about runs that start very late."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Final

from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.records import Problem, Thresholds

_LONG_WAIT: Final = timedelta(minutes=15)


def runs(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find the attempt that has been running longest, if that is too long."""
    if (most := thresholds.max_run_time) is None:
        return
    if run := next((run for run in figures.running if run.age > most and not run.has_expired), None):
        seconds = run.age.total_seconds()
        message = f"The run {run.run_id} of {run.task_path} has been running for {seconds:.0f} s."
        found = Problem("slow_run", seconds, most.total_seconds(), message)
        yield replace(found, task_path=run.task_path, scope_key=run.scope_key, pk=run.pk)


def starts(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find a long wait for a thread, and one for a cap while threads are free."""
    late = sorted((wait for wait in figures.waits() if wait.wait > _LONG_WAIT), key=lambda wait: wait.since)
    limit = _LONG_WAIT.total_seconds()
    for_threads = (wait for wait in late if wait.cause in {"workers_full", "awaiting_turn"})
    if figures.among is None and (wait := next(for_threads, None)):
        seconds = wait.wait.total_seconds()
        yield Problem(
            "workers_behind", seconds, limit, f"A run has waited {seconds:.0f} s for a thread.", wait
        )
    capped = (wait for wait in late if wait.cause == "at_cap" and wait.workers == "awaiting_turn")
    if wait := next(capped, None):
        seconds = wait.wait.total_seconds()
        message = f"A cap has held a run back for {seconds:.0f} s, while threads are free."
        yield Problem("long_at_cap", seconds, limit, message, wait)
