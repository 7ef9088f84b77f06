"""Calls a task of celery-batches with a list of one request. A run has one message, and one tenant."""

from __future__ import annotations

import sys
from contextvars import ContextVar
from functools import cache, wraps
from typing import Any, Final

from celery import Task

_PACKAGE: Final = "celery_batches"
# The request of this attempt, until the task's function has been called.
_request: Final[ContextVar[Any]] = ContextVar("tenantfair_celery_batch", default=None)


def is_batched(task: Task) -> bool:
    return isinstance(task, getattr(sys.modules.get(_PACKAGE), "Batches", ()))


def prepare(task: Task, request: dict[str, Any]) -> dict[str, Any]:
    """Have the task's next call get `request` as its batch, and return the request for Celery's tracer."""
    _wrap(task)
    names = ("id", "args", "kwargs", "delivery_info", "hostname", "reply_to", "correlation_id")
    only = sys.modules[_PACKAGE].SimpleRequest(
        name=task.name,
        ignore_result=request.get("ignore_result", False),
        request_dict=request,
        **{name: request[name] for name in names},
    )
    _request.set(only)
    # Such a task stores the result of each request itself, and its return value must not replace that.
    return request | {"ignore_result": True}


@cache
def _wrap(task: Task) -> None:
    function = task.run

    @wraps(function)
    def run(*args: Any, **kwargs: Any) -> Any:
        if (only := _request.get()) is not None:
            _request.set(None)
            # They differ if the project's own `__call__()` has made the list.
            if (args, kwargs) == (tuple(only.args), only.kwargs):
                return function([only])
        return function(*args, **kwargs)

    task.run = run
