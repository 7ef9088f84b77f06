"""The attempt that is running in this context, as the transport and the result backend see it."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final

from tenantfair.contrib.celery.exceptions import NotSupported
from tenantfair.contrib.celery.messages import Message
from tenantfair.execution import RunContext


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
    # Whether Celery has handled a failure: stored it, and called the hooks and the error callbacks.
    is_failure_handled: bool = False
    # What the result backend has last been given for this task. The outcome stores it.
    result: dict[str, Any] | None = None
    # If it has replaced itself by several tasks: the ids of the steps before the one that has its own id.
    replacement: list[str] | None = None
    # The results, as tuples, of the tasks that it has added to its chord.
    added_to_chord: list[Any] = field(default_factory=list)

    @property
    def sender(self) -> str:
        """A name that the attempt shares only with its repetitions after a crash or an outage."""
        # With the time, because a task that is sent again later may have the same id.
        sent_at = self.context.running.lease.enqueued_at.timestamp()
        return f"{self.context.run_id}/{sent_at}/{self.message.retries}/{self.message.nesting}"


attempt: Final[ContextVar[Attempt | None]] = ContextVar("tenantfair_celery_attempt", default=None)
# While it is set, published messages are appended to it, and no runs are created for them.
held: Final[ContextVar[list[Message] | None]] = ContextVar("tenantfair_celery_held", default=None)


def get() -> Attempt:
    """Return the running attempt. Raises `NotSupported` outside a worker."""
    if (found := attempt.get()) is None:
        raise NotSupported("this needs a task that a tenantfair worker has started")
    return found


def of_task(task_id: object) -> Attempt | None:
    """Return the running attempt if it is one at this task."""
    found = attempt.get()
    return found if found is not None and found.message.task_id == str(task_id) else None
