"""The errors of Celery on tenantfair."""

from __future__ import annotations

from tenantfair.exceptions import TenantFairError


class NotSupported(TenantFairError):
    """A feature of Celery or of its brokers that tenantfair does not have. The message says what to use."""


class ResultLost(TenantFairError):
    """A result will never come. Its only argument is the task's id."""

    def __str__(self) -> str:
        return (
            f"task {self.args[0]} has no result: it is ignored or forgotten, the run has been pruned, or the"
            " transaction that sent the task was rolled back"
        )
