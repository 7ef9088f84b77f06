"""A task backend for tests, which runs each task in the caller's thread before `enqueue()` returns.

    TASKS = {"default": {"BACKEND": "tenantfair.immediate.ImmediateBackend"}}

It validates an enqueue and executes an attempt with the same code as the real backend and a worker, but keeps
the run in memory. Like `tenantfair.backend`, it imports the modules with models only when they are needed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from copy import copy
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from tenantfair.backend import TenantFairBackend
from tenantfair.compat import AnyTaskResult, Task, TaskResult, TaskResultDoesNotExist
from tenantfair.current.task_results import CURRENT, ResultOwner

if TYPE_CHECKING:
    from tenantfair.runs.new import Enqueued, NewRun

__all__ = ["ImmediateBackend"]

P = ParamSpec("P")
R = TypeVar("R")


class ImmediateBackend(TenantFairBackend):
    """Runs tasks at once, with their tenant and their `RunContext`. It needs no worker and no database.

    Every delay is skipped: `run_after`, a retry's back-off and a snooze. What a task enqueues runs after
    that task. A run that waits for a signal stays `READY`. Caps, rates, pauses and unique keys do not apply.
    """

    # A task stays in its caller's schema.
    _knows_schemas = True

    def enqueue(self, task: Task[P, R], args: Iterable[Any], kwargs: Mapping[str, Any]) -> TaskResult[P, R]:
        """Run `task` and return its result. Raises what the real backend does, and no error of the task.

        Raises `RuntimeError` after 10,000 attempts, because a run probably repeats for ever.
        """
        from tenantfair.execution import in_memory

        result = super().enqueue(task, args, kwargs)
        in_memory.start(result)
        return result

    def get_result(self, result_id: str, *, tenant_id: ResultOwner = CURRENT) -> AnyTaskResult:
        """Return the result of one of the latest 10,000 runs of this process."""
        from tenantfair.execution import in_memory

        if (result := in_memory.result_of(str(result_id), self._owner(tenant_id))) is None:
            raise TaskResultDoesNotExist(result_id)
        return copy(result)

    def _create(self, new: NewRun) -> Enqueued:
        from tenantfair.execution import in_memory

        return in_memory.create(new)
