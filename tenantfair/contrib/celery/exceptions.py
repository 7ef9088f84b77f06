"""The errors of Celery on tenantfair."""

from __future__ import annotations

from tenantfair.exceptions import TenantFairError


class NotSupported(TenantFairError):
    """A feature of Celery or of its brokers that tenantfair does not have. The message says what to use."""
