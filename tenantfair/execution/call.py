"""The call of a task, which a thread or the shared event loop makes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from asgiref.sync import iscoroutinefunction

from tenantfair.compat import AnyTask, copy_task
from tenantfair.execution.control import CallControl


class Call(NamedTuple):
    """The call of a task, for whoever makes it."""

    task: AnyTask
    backend: Any
    positional: list[Any]
    named: dict[str, Any]
    control: CallControl
    # The time limit in seconds.
    timeout: float | None

    def make(self) -> Any:
        """Call the task in this thread, within its time limit."""
        return self.control.call(self.as_function(), self.timeout)

    def as_function(self, on_begin: Callable[[], None] | None = None) -> Callable[[], Any]:
        """Return a function that calls the task through its backend. A coroutine first calls `on_begin`."""
        task = self._cancellable(on_begin)
        if hasattr(self.backend, "call_task"):
            return partial(self.backend.call_task, task, self.positional, self.named)
        return partial(task.call, *self.positional, **self.named)

    def as_coroutine(self) -> Awaitable[Any]:
        return self._cancellable().acall(*self.positional, **self.named)

    def _cancellable(self, on_begin: Callable[[], None] | None = None) -> AnyTask:
        task = self.task
        return (
            copy_task(task, func=self.control.cancellable(task.func, on_begin))
            if iscoroutinefunction(task.func)
            else task
        )
