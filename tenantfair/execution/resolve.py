"""Imports the `Task` that a run's dotted path names, and recognises arguments for another version of it."""

from __future__ import annotations

from importlib import import_module
from inspect import isfunction, unwrap
from traceback import walk_tb
from typing import Final

from tenantfair import frameworks
from tenantfair.compat import AnyTask, Task, copy_task, task_backends
from tenantfair.conf import SETTING, get_settings, installed_frameworks
from tenantfair.core.errors import bounded, safe_error_text
from tenantfair.exceptions import TenantFairError

# How often a run is abandoned before arguments that do not fit fail it. The pauses add up to 1 to 2 hours.
MOST_MISFITS: Final = 8

_REASON_BYTES = 1024
_MOST_COPIES = 1000
# By path, backend and queue: a task and its bound copy. Every run of a task needs the same copy.
_copies: Final[dict[tuple[str, str, str], tuple[AnyTask, AnyTask]]] = {}


class UnknownTask(TenantFairError):
    """This host cannot run the task; another one, or a later version of this one, may.

    `reason` is one storable line of at most 1 KiB.
    """

    def __init__(self, reason: str) -> None:
        self.reason = safe_error_text(reason, _REASON_BYTES)
        super().__init__(self.reason)

    @classmethod
    def from_error(cls, problem: str, error: BaseException) -> UnknownTask:
        """Return `problem: type: message`, even for an exception whose own code hangs or raises."""
        safe_error = bounded(error)
        return cls(f"{problem}: {type(safe_error).__name__}: {safe_error}")


def resolve(task_path: str, backend: str, queue_name: str | None = None) -> AnyTask:
    """Return the task named by `task_path`, bound to the backend alias and the queue name of the run.

    The path is a module and one attribute of it, which must be a `Task` object. Raises `UnknownTask` if the
    path is invalid or outside `TASK_MODULES`, if the import raises anything (`SystemExit` included), or if
    this host does not have the backend alias.
    """
    task = find_task(task_path)
    try:
        task_backends[backend]
    except Exception as error:  # the constructor of any class that TASKS may name
        raise UnknownTask.from_error(f"no task backend {backend!r} on this host", error) from error
    return _bound(task, task_path, backend, task.queue_name if queue_name is None else queue_name)


def find_task(task_path: str) -> AnyTask:
    """Return the task at `task_path` as its module defines it, by the rules of `resolve()`."""
    if (framework := frameworks.owner(task_path)) is not None:
        return framework.find_task(frameworks.task_name(task_path))
    if frameworks.is_foreign(task_path) and (prefix := task_path.partition(":")[0]) in installed_frameworks():
        raise UnknownTask(f"the framework {prefix!r} needs {SETTING}[{prefix.upper()!r}] on this host")
    module_name, _, name = task_path.rpartition(".")
    if not module_name or not all(map(str.isidentifier, task_path.split("."))):
        raise UnknownTask(f"{task_path!r} is not the dotted path of a module and a task in it")
    require_allowed_module(module_name)
    try:
        task = getattr(import_module(module_name), name)
    except BaseException as error:  # a module's body may raise anything
        raise UnknownTask.from_error(f"{task_path!r} cannot be imported", error) from error
    if not isinstance(task, Task):
        raise UnknownTask(f"{task_path!r} is not a Task but a {type(task).__name__}")
    return task


def require_allowed_module(module_name: str) -> None:
    """Raise `UnknownTask` if `TASK_MODULES` is set and does not include the module."""
    allowed = get_settings().task_modules
    if allowed is not None and not any(_is_within(module_name, prefix) for prefix in allowed):
        raise UnknownTask(f"{module_name!r} is not among TASK_MODULES")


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


def _is_within(module_name: str, prefix: str) -> bool:
    return module_name == prefix or module_name.startswith(f"{prefix}.")
