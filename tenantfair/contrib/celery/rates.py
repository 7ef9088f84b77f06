"""Finds the tasks that rely on Celery's `rate_limit`, which nothing here would keep."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence

from celery import Celery, Task
from celery.utils.time import rate

from tenantfair.contrib.celery.queues import known_queue
from tenantfair.execution import UnknownTask
from tenantfair.execution.resolve import require_allowed_module


def rate_problem(app: Celery, tasks: Iterable[Task], queues: Sequence[str] | None = None) -> str | None:
    """Return which tasks of a worker with these queues have a rate, and the settings that would keep it."""
    limited = [task for task in tasks if rate(task.rate_limit) and _may_run(app, task, queues)]
    if not limited or app.conf.worker_disable_rate_limits:
        return None
    limited.sort(key=lambda task: task.name)
    routes = {task.name: {"queue": task.name} for task in limited}
    limits = {task.name: {"rate": _as_text(rate(task.rate_limit))} for task in limited}
    # A task's own queue would win over its route.
    annotations = {
        task.name: {"rate_limit": 0} | (routes[task.name] if getattr(task, "queue", None) else {})
        for task in limited
    }
    return (
        f"Nothing would keep the rate_limit of {', '.join(routes)}. These entries give each task a queue with"
        " that rate, for all workers together. Add them to your settings, and have a worker serve the queues:"
        f"\nCELERY_TASK_ROUTES = {json.dumps(routes)}"
        f"\nCELERY_TASK_ANNOTATIONS = {json.dumps(annotations)}"
        f'\nTENANTFAIR["QUEUE_LIMITS"] = {json.dumps(limits)}'
    )


def _may_run(app: Celery, task: Task, queues: Sequence[str] | None) -> bool:
    if task.name.startswith("celery."):  # `task_default_rate_limit` reaches these too
        return False
    try:
        require_allowed_module(task.__module__)
    except UnknownTask:
        return False
    return queues is None or known_queue(app, task) in (None, *queues)


def _as_text(per_second: float) -> str:
    """Return the rate in the shortest unit in which it is a whole number, or else rounded down."""
    for unit, seconds in (("s", 1), ("m", 60), ("h", 3600)):
        if (count := round(per_second * seconds, 6)) and count % 1 == 0:
            return f"{count:.0f}/{unit}"
    return f"{max(int(round(per_second * 86400, 6)), 1)}/d"
