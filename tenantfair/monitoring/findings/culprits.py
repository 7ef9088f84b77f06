"""Adds its cause to a finding. A tenant or a task is named only if it has most of the runs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from datetime import timedelta
from typing import Final

from django.utils import translation

from tenantfair.conf import get_settings
from tenantfair.core.reasons import RESERVE_ADVICE
from tenantfair.db import Database
from tenantfair.monitoring.completions import read_completions
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.records import Problem
from tenantfair.runs.explanation import blockers

# A task has slowed down if its runs take so many times as long as they did this long ago.
_SLOWDOWN: Final = 3
_EARLIER: Final = timedelta(minutes=30)


def majority(names: Iterable[str], among: int | None = None) -> str:
    """Return the name that makes up more than half of `names`, or of `among` runs; otherwise ""."""
    counts = Counter(names)
    whole = counts.total() if among is None else among
    return next((name for name, count in counts.items() if 2 * count > whole), "")


def with_queue(problem: Problem) -> Problem:
    """Add the queue of the problem's wait, unless the message has it."""
    queue = problem.wait and problem.wait.queue
    if not queue or repr(queue) in problem.message:
        return problem
    return replace(problem, message=f"{problem.message} Queue: {queue!r}.")


def with_holder(problem: Problem, figures: Figures, longer_than: timedelta) -> Problem:
    """Add the task and the tenant whose long runs hold most of the threads that the problem's wait is for."""
    if problem.wait is None or problem.wait.cause not in {"workers_full", "at_cap"}:
        return problem
    running = figures.running_beside(problem.wait.queue)
    long = [run for run in running if run.age > longer_than]
    if 2 * len(long) <= len(running):
        return problem
    held_by = majority((run.scope_key for run in long), len(running)) or None
    task = majority(run.task_path for run in long if held_by in (None, run.scope_key))
    message = f"{problem.message} Long runs{task and ' of '}{task} hold the threads."
    return replace(problem, message=message, task_path=task, held_by=held_by, has_long_runs=True)


def with_full_reserve(problem: Problem, figures: Figures) -> Problem:
    """Add the flag that helps if the problem's wait is for a thread, and even the reserved ones are busy."""
    wait = problem.wait
    if wait is None or wait.cause != "workers_full" or not get_settings().has_reserve:
        return problem
    # A whole queue that is late needs more threads, and not more reserved ones.
    if problem.kind == "queue_late" or figures.capacity.cause(wait.queue) != "workers_full":
        return problem
    with translation.override(None):
        return replace(problem, message=f"{problem.message} {RESERVE_ADVICE}")


def with_blocker(problem: Problem, figures: Figures) -> Problem:
    """Add what in the database keeps workers from reporting or claiming, if anything does."""
    database, wait = Database(figures.using), problem.wait
    if wait is None or wait.cause == "no_worker":
        if not figures.has_workers and blockers.is_read_only(database):
            message = f"{problem.message} The database is read-only, so workers cannot report or claim."
            return replace(problem, message=message, is_read_only=True)
    elif wait.cause == "awaiting_turn" and (session := blockers.locking_session(database, wait.scope_key)):
        message = f"{problem.message} An open transaction locks the tenant: {session}."
        return replace(problem, message=message, locked_by=session)
    return problem


def with_slowed_task(problem: Problem, figures: Figures) -> Problem:
    """Add the task that holds most of the threads, if it has become much slower."""
    running = figures.running_beside(problem.wait.queue if problem.wait else None)
    if not (task := majority(run.task_path for run in running)):
        return problem
    now, earlier = (
        read_completions([task], figures.using, before=before).get(task)
        for before in (timedelta(0), _EARLIER)
    )
    if not (now and now.duration and earlier and earlier.duration):
        return problem
    if (factor := now.duration / earlier.duration) < _SLOWDOWN:
        return problem
    message = f"{problem.message} Runs of {task} take {factor:.0f} times as long as before."
    return replace(problem, message=message, task_path=task, slowdown=factor)
