"""Finds the tasks whose `rate_limit` nothing would keep, and writes the settings that would."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from celery import Celery, Task
from celery.utils.time import rate
from django.conf import settings

from tenantfair.conf import get_settings
from tenantfair.conf.values import SETTING
from tenantfair.contrib.celery.queues import known_queue, known_route
from tenantfair.core.task_paths import UnknownTask, require_allowed_module
from tenantfair.utils.quantities import parse_rate


def too_fast(app: Celery, tasks: Iterable[Task], queues: Sequence[str] | None = None) -> list[Task]:
    """Return the tasks that a worker with these queues could start faster than their `rate_limit`."""
    if app.conf.worker_disable_rate_limits:
        return []
    limited = (task for task in tasks if rate(task.rate_limit) and _may_run(app, task, queues))
    return sorted((task for task in limited if not _is_kept(app, task)), key=lambda task: task.name)


def problem(tasks: Sequence[Task]) -> str:
    return f"No queue's rate keeps the rate_limit of {', '.join(task.name for task in tasks)}."


def advice(app: Celery, tasks: Sequence[Task]) -> Iterator[str]:
    """Yield Python statements that give each task a queue with its rate, and keep all other entries."""
    if routed := [task for task in tasks if not getattr(task, "queue", None)]:
        routes = {task.name: _other_options(app, task) | {"queue": task.name} for task in routed}
        yield _adding(app, "task_routes", _literal(routes))
    # A task's own queue would win over its route.
    existing, added = app.conf.task_annotations or {}, {}
    for task in (task for task in tasks if getattr(task, "queue", None)):
        name, queue = _literal(task.name), {"queue": task.name}
        if not isinstance(existing, dict) or "queue" in existing.get("*", ()):
            yield f"# Change the queue of {task.name} to {name}, in its decorator or annotation."
        elif task.name in existing:
            # A new dictionary, because several tasks may share the old one.
            entry = f"{_setting_name(app, 'task_annotations')}[{name}]"
            yield f"{entry} = {entry} | {_literal(queue)}"
        else:
            added[task.name] = queue
    if added:
        yield _adding(app, "task_annotations", _literal(added))
    if not app.conf.task_create_missing_queues:
        yield from _declaring(app, [task.name for task in tasks if task.name not in app.amqp.queues])
    given, limits = getattr(settings, SETTING).get("QUEUE_LIMITS") or {}, {}
    for task in tasks:
        limits[task.name] = _plain(given.get(task.name, {})) | {"rate": _as_text(rate(task.rate_limit))}
        limits[task.name].pop("burst", None)
    yield f'TENANTFAIR["QUEUE_LIMITS"] {"|=" if given else "="} {_literal(limits)}'


def _declaring(app: Celery, names: Sequence[str]) -> Iterator[str]:
    """Yield the statements that add these queues to `task_queues`."""
    setting, declared = _setting_name(app, "task_queues"), app.conf.task_queues
    if names and declared and isinstance(declared, dict):
        yield _adding(app, "task_queues", _literal({name: {} for name in names}))
    elif names:
        # The default queue exists only while no other is declared.
        others = f"*{setting}" if declared else f"Queue({_literal(app.conf.task_default_queue)})"
        added = ", ".join(f"Queue({name}, routing_key={name})" for name in map(_literal, names))
        yield f"from kombu import Queue\n{setting} = [{others}, {added}]"


def _setting_name(app: Celery, name: str) -> str:
    """Return where to set this: in Django's settings if the app reads them, unless it is set on the app."""
    setting = f"CELERY_{name.upper()}"
    is_read = (app.namespace or "").rstrip("_") == "CELERY" and "INSTALLED_APPS" in app.conf
    return (
        setting if is_read and (hasattr(settings, setting) or not app.conf.get(name)) else f"app.conf.{name}"
    )


def _adding(app: Celery, name: str, entries: str) -> str:
    setting, value = _setting_name(app, name), app.conf.get(name)
    if not value:
        return f"{setting} = {entries}"
    if isinstance(value, dict):
        return f"{setting} |= {entries}"
    return f"{setting} = [{entries}, {'*' if isinstance(value, list | tuple) else ''}{setting}]"


def _other_options(app: Celery, task: Task) -> dict[str, Any]:
    """Return what the task's present route sets besides its way, such as a priority."""
    route = _plain(known_route(app, task) or {})
    return {name: route[name] for name in route if name not in ("queue", "exchange", "routing_key")}


def _plain(options: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if type(value) in (str, int, float)}


def _literal(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def _is_kept(app: Celery, task: Task) -> bool:
    limit = get_settings().queue_limits.get(known_queue(app, task) or "", {})
    # Celery's bucket holds one token.
    if (given := limit.get("rate")) is None or (limit.get("burst") or 1) > 1:
        return False
    wanted = rate(task.rate_limit)
    # No queue can be slower than one start a day.
    return parse_rate(given).micros >= min(int(1_000_000 / wanted), parse_rate("1/d").micros)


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
