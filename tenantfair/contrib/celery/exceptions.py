"""The errors of Celery on tenantfair. Where a broker raises an error too, ours is also of that class."""

from __future__ import annotations

from celery.exceptions import TimeoutError as CeleryTimeoutError
from django import db
from kombu.exceptions import EncodeError, OperationalError

from tenantfair.exceptions import BacklogFull, InvalidPayload, TenantFairError, WaitRefused


class NotSupported(TenantFairError):
    """A feature of Celery or of its brokers that tenantfair does not have. The message says what to use."""


class ResultLost(TenantFairError):
    """A result will never come. Its only argument is the task's id."""

    def __str__(self) -> str:
        return (
            f"task {self.args[0]} has no result: it is ignored or forgotten, the run has been pruned, or the"
            " transaction that sent the task was rolled back"
        )


class ResultLostTimeout(ResultLost, CeleryTimeoutError):  # type: ignore[misc]
    """`ResultLost` in a wait with a timeout."""


class WaitRefusedTimeout(WaitRefused, CeleryTimeoutError):  # type: ignore[misc]
    """`WaitRefused` in a wait with a timeout."""


class MessageTooLarge(InvalidPayload, EncodeError):  # type: ignore[misc]
    """A task was not sent, because its arguments or its headers exceed the size limit."""


class BrokerBacklogFull(BacklogFull, OperationalError):  # type: ignore[misc]
    """A task was not sent, because its tenant is at its quota."""


class BrokerUnavailable(db.OperationalError, OperationalError):  # type: ignore[misc]
    """The database cannot be reached, or takes no writes."""
