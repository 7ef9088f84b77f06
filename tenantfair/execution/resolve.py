"""Imports the `Task` that a run's dotted path names, and recognises arguments for another version of it."""

from __future__ import annotations

from inspect import isfunction, unwrap
from traceback import walk_tb
from typing import Final

from tenantfair.compat import AnyTask, copy_task, task_backends
from tenantfair.core.task_paths import UnknownTask, find_task

# How often a run is abandoned before arguments that do not fit fail it. The pauses add up to 1 to 2 hours.
MOST_MISFITS: Final = 50

_MOST_COPIES = 1000
# By path, backend and queue: a task and its bound copy. Every run of a task needs the same copy.
_copies: Final[dict[tuple[str, str, str], tuple[AnyTask, AnyTask]]] = {}


def resolve(task_path: str, backend: str, queue_name: str | None = None, abandons: int = 0) -> AnyTask:
    """Return the task named by `task_path`, bound to the backend alias and the queue name of the run.

    The path is a module and one attribute of it, which must be a `Task` object. Raises `UnknownTask` if the
    path is invalid or outside `TASK_MODULES`, if the import raises anything (`SystemExit` included), or if
    this host does not have the backend alias.
    """
    task = find_task(task_path, is_last_try=abandons >= MOST_MISFITS)
    try:
        task_backends[backend]
    except Exception as error:  # the constructor of any class that TASKS may name
        raise UnknownTask.from_error(f"no task backend {backend!r} on this host", error) from error
    return _bound(task, task_path, backend, task.queue_name if queue_name is None else queue_name)


def is_refused_call(task: AnyTask, error: BaseException) -> bool:
    """Return whether `error` is Python's refusal of the arguments that a decorator passed to the function.

    A decorator may add arguments, so only the call shows whether they fit.
    """
    if type(error) is not TypeError or not error.args or not isinstance(message := error.args[0], str):
        return False
    function = unwrap(task.func)
    return (
        isfunction(function)
        and message.startswith(f"{function.__qualname__}() ")
        and all(frame.f_code is not function.__code__ for frame, _ in walk_tb(error.__traceback__))
    )


def _bound(task: AnyTask, task_path: str, backend: str, queue_name: str) -> AnyTask:
    key = (task_path, backend, queue_name)
    known = _copies.get(key)
    if known is not None and known[0] is task:
        return known[1]
    if len(_copies) >= _MOST_COPIES:
        _copies.clear()
    copy = copy_task(task, backend=backend, queue_name=queue_name)
    _copies[key] = (task, copy)
    return copy
