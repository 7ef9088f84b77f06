"""The attempt that is running in this context, as the transport and the result backend see it."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, TypeAlias

from tenantfair.contrib.celery.exceptions import NotSupported
from tenantfair.contrib.celery.messages import Message
from tenantfair.execution import RunContext
from tenantfair.runs import NewRun

# A function that writes, and the runs that it creates.
Write: TypeAlias = tuple[Callable[[], None], Sequence[NewRun]]


@dataclass(slots=True)
class Attempt:
    """One attempt at a Celery task."""

    context: RunContext
    message: Message
    # What `retry()` or `replace()` has sent under the task's own id. The run goes on with it.
    next_message: Message | None = None
    # The ids of the other tasks that it has sent.
    sent: set[str] = field(default_factory=set)
    # The ids of the tasks that its message says are to follow it: callbacks, next steps, a chord's body.
    following: frozenset[str] = frozenset()
    # Whether the task's function is running. It may call others, or itself, directly.
    is_in_function: bool = False
    # Whether that function has ended, so that only Celery's work is left: callbacks, result and hooks.
    has_returned: bool = False
    # Whether Celery has handled a failure: stored it, and called the hooks and the error callbacks.
    is_failure_handled: bool = False
    # What the result backend has last been given for this task. The outcome stores it.
    result: dict[str, Any] | None = None
    # If it has replaced itself by several tasks: the ids of the steps before the one that has its own id.
    replacement: list[str] | None = None
    # The results, as tuples, of the tasks that it has added to its chord.
    added_to_chord: list[Any] = field(default_factory=list)
    _began_at: float = field(default_factory=time.monotonic)

    def clock(self, at_least: float = 0.0) -> float:
        """Return the database's time without a query. It lags a little, unless `at_least` corrects it."""
        now = self.context.running.lease.claimed_at.timestamp() + time.monotonic() - self._began_at
        self._began_at -= max(at_least - now, 0.0)
        return max(now, at_least)

    @property
    def sender(self) -> str:
        """A name that the attempt shares only with its repetitions after a crash or an outage."""
        # With the time, because a task that is sent again later may have the same id.
        sent_at = self.context.running.lease.enqueued_at.timestamp()
        return f"{self.context.run_id}/{sent_at}/{self.message.retries}/{self.message.nesting}"


attempt: Final[ContextVar[Attempt | None]] = ContextVar("tenantfair_celery_attempt", default=None)
# While it is set, published messages are appended to it, and no runs are created for them.
held: Final[ContextVar[list[Message] | None]] = ContextVar("tenantfair_celery_held", default=None)
# While a group is sent: the writes that are made together at its end.
deferred: Final[ContextVar[list[Write] | None]] = ContextVar("tenantfair_celery_deferred", default=None)
# Whether the caller of `delay()` is in an event loop. Its queries are made in another thread.
is_for_loop: Final = ContextVar("tenantfair_celery_is_for_loop", default=False)


def write(function: Callable[[], None], creates: Sequence[NewRun] = ()) -> None:
    """Call `function` now, or at the end of the group that is being sent."""
    if (writes := deferred.get()) is None:
        function()
    else:
        writes.append((partial(copy_context().run, function), creates))


def get() -> Attempt:
    """Return the running attempt. Raises `NotSupported` outside a worker."""
    if (found := attempt.get()) is None:
        raise NotSupported("this needs a task that a tenantfair worker has started")
    return found


def of_task(task_id: object) -> Attempt | None:
    found = attempt.get()
    return found if found is not None and found.message.task_id == str(task_id) else None
