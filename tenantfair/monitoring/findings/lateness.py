"""The rule for a queue whose runs wait longer than `QUEUE_MAX_WAIT` allows."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.culprits import majority, with_slowed_task
from tenantfair.monitoring.findings.records import Problem, Thresholds
from tenantfair.monitoring.queue_waits import targets


def queues(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    for queue, late in figures.late_waits().items():
        worst, most = late[0], targets()[queue].total_seconds()
        seconds = worst.wait.total_seconds()
        message = (
            f"The queue {queue!r} is late: a run has waited {seconds:.0f} s ({worst.cause}),"
            f" and QUEUE_MAX_WAIT allows {most:g} s."
        )
        found = Problem("queue_late", seconds, most, message, worst, name=queue)
        # One tenant may have flooded itself. The runs without a tenant are the project's own.
        if worst.scope_key and all(wait.scope_key == worst.scope_key for wait in late):
            yield replace(
                found,
                message=f"{message} Only one tenant is late.",
                scope_key=worst.scope_key,
                is_contained=not thresholds.is_strict("queue_late"),
            )
        else:
            yield _with_task(found, figures) if figures.among is None else found


def _with_task(found: Problem, figures: Figures) -> Problem:
    """Add the task that holds most of the busy threads, as a report for every tenant does."""
    if (slowed := with_slowed_task(found, figures)).slowdown:
        return slowed
    if task := majority(run.task_path for run in figures.running_beside(found.name)):
        return replace(found, message=f"{found.message} Most busy threads run {task}.", task_path=task)
    return found
