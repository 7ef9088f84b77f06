"""The attempt that is running in this context, as the transport and the result backend see it."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final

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
    # Whether Celery has handled a failure: stored it, and called the hooks and the error callbacks.
    is_failure_handled: bool = False

    @property
    def sender(self) -> str:
        """A name that the attempt shares only with its repetitions after a crash or an outage."""
        return f"{self.context.run_id}/{self.message.retries}/{self.message.nesting}"


attempt: Final[ContextVar[Attempt | None]] = ContextVar("tenantfair_celery_attempt", default=None)
