"""Reads tenantfair's own options from the decorator of a Celery task. The core validates and applies them."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import cache, lru_cache
from inspect import iscoroutinefunction
from typing import Any, Final

from celery import Celery
from django.apps import apps

from tenantfair.contrib.celery.messages import Message
from tenantfair.contrib.celery.options import get_app
from tenantfair.contrib.celery.tasks import CeleryTask, import_tasks, task_named
from tenantfair.runs.new import require_fit

logger = logging.getLogger("tenantfair.runs")

NAMES: Final = ("tenant", "unique_key", "serial_key", "debounce")


def is_given(task: object, name: str) -> bool:
    """Return whether the task's decorator has an option. A name that its base class has is the project's."""
    return _is_keyword(type(task), name)


def task_with_options(name: str, task: object) -> CeleryTask:
    """Return the task for runs of the Celery task `name`, with its options. Raises `InvalidTask`."""
    kind: type = type(task)
    return task_named(name, **_options_of(kind))


def has_any(task: object) -> bool:
    return any(is_given(task, name) for name in NAMES)


def has_key(task: object) -> bool:
    return is_given(task, "unique_key") or is_given(task, "serial_key")


def find(app: Celery, name: str) -> object | None:
    """Return the task `name`. A sender that does not know it first imports the project's tasks."""
    if name not in app.tasks and apps.ready:
        _import_for_sender(app)
    task: object | None = app.tasks.get(name)
    return task


def are_used(app: Celery) -> bool:
    """Return whether any task that this process knows has one of the options."""
    return _are_used(app, len(app.tasks))


@lru_cache(maxsize=1)
def _are_used(app: Celery, _: int) -> bool:
    return any(map(has_any, list(app.tasks.values())))


def _is_keyword(kind: type, name: str) -> bool:
    # The decorator makes a class, whose attributes are its keywords.
    given = vars(kind)
    return given.get(name) is not None and "__wrapped__" in given and not hasattr(kind.__base__, name)


@lru_cache(maxsize=10_000)
def _options_of(kind: type) -> dict[str, Any]:
    return {name: _of_message(vars(kind)[name], name) for name in NAMES if _is_keyword(kind, name)}


def _of_message(option: Any, name: str) -> Any:
    """Let a function of the task's arguments take the run's one argument, the message."""
    if not callable(option) or iscoroutinefunction(option):
        return option
    function: Callable[..., Any] = option

    def call(stored: Any) -> Any:
        args, kwargs, _ = Message.load(stored).decode(get_app())
        require_fit(function, len(args), kwargs, f"the task's {name} function")
        return function(*args, **kwargs)

    return call


@cache
def _import_for_sender(app: Celery) -> None:
    try:
        import_tasks()
    except Exception as error:  # only workers must be able to import every task
        message = "Celery's tasks cannot be imported here (%s), so one that is sent by name has no key"
        logger.warning(message, type(error).__name__, extra={"event": "settings_doubtful"})
