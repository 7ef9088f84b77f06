"""Finds the `Task` that a path or another framework's name stands for."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from importlib import import_module

from tenantfair import frameworks
from tenantfair.compat import AnyTask, Task
from tenantfair.conf import get_settings, installed_frameworks
from tenantfair.conf.values import SETTING
from tenantfair.core.errors import bounded, safe_error_text
from tenantfair.exceptions import TenantFairError

_REASON_BYTES = 1024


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


def find_task(task_path: str, *, is_last_try: bool = False) -> AnyTask:
    """Return the task at `task_path` as its module defines it, or raise `UnknownTask`."""
    if (framework := frameworks.owner(task_path)) is not None:
        find = framework.find_abandoned_task if is_last_try else framework.find_task
        return find(frameworks.task_name(task_path))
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
    if allowed is not None and not any(f"{module_name}.".startswith(f"{prefix}.") for prefix in allowed):
        raise UnknownTask(f"{module_name!r} is not among TASK_MODULES")


def task_paths(name: str) -> list[str]:
    """Return the paths of the tasks whose whole name is `name`, in Django or in another framework."""
    return [name, *(f"{framework}:{name}" for framework in frameworks.enabled())]


def stored_paths(name: str) -> set[str]:
    """Return the paths that runs of the tasks named `name` have; none if this code has no such task.

    A path that only imports a task counts too, since runs keep it when the task moves to another module.
    """
    paths = set()
    for path in task_paths(name):
        with suppress(UnknownTask):
            paths |= {path, find_task(path).module_path}
    return paths


def present_path(path: str) -> str:
    """Return the path that new runs of the task at `path` get. It differs once the task has been moved."""
    with suppress(UnknownTask):
        if not frameworks.is_foreign(path):
            return str(find_task(path).module_path)
    return path


def paths_of(path: str, stored: Iterable[str]) -> set[str]:
    """Return `path`, its task's present path, and those of `stored` that import the same task."""
    if frameworks.is_foreign(path):  # such a task is found by its name alone
        return {path}
    present = present_path(path)
    return {path, present, *(each for each in stored if present_path(each) == present)}
