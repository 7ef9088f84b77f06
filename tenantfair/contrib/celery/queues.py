"""Finds the queues that a Celery app names in its settings and tasks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from celery import Celery, Task
from celery.app.routes import MapRoute

from tenantfair.core.values import queue_text


def declared_queues(app: Celery, tasks: Iterable[Task]) -> set[str]:
    """Return the queues of `task_queues` or else the default one, and those of the routes and the tasks."""
    conf = app.conf
    named = [*(conf.task_queues or [conf.task_default_queue]), *_routed_queues(conf.task_routes)]
    named += [getattr(task, "queue", None) for task in tasks]
    return {_name(queue) for queue in named if queue}


def known_queue(app: Celery, task: Task) -> str | None:
    """Return the queue of a call that names none, or None if a router function may choose it."""
    if not (queue := getattr(task, "queue", None)):
        if (route := known_route(app, task)) is None:
            return None
        queue = route.get("queue") or app.conf.task_default_queue
    return _name(queue)


def _name(queue: object) -> str:
    # A member of an Enum has a `name` too, which is not the queue's.
    return queue_text(queue if isinstance(queue, str) else getattr(queue, "name", queue))


def known_route(app: Celery, task: Task) -> Mapping[str, Any] | None:
    """Return the task's entry in `task_routes`, or None if a router function is asked first."""
    for router in app.amqp.routes:
        if not isinstance(router, MapRoute):
            return None
        if (route := router(task.name)) is not None:
            return dict(route)
    return {}


def _routed_queues(routers: Any) -> Iterator[object]:
    """Yield the queues in the tables of `task_routes`. A router that is a function is not called."""
    for router in routers if isinstance(routers, list | tuple) else [routers]:
        with suppress(TypeError, ValueError):  # it is no table
            for route in dict(router).values():
                yield route.get("queue") if isinstance(route, Mapping) else route
