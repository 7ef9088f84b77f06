"""The integration for Sentry. This module can be imported in `settings.py`."""

from __future__ import annotations

from sentry_sdk.integrations import Integration

from tenantfair.telemetry.sentry import INTEGRATION

__all__ = ["TenantFairIntegration"]


class TenantFairIntegration(Integration):
    """Tags every event that a task causes with its tenant, run, task, queue and attempt."""

    identifier = INTEGRATION

    @staticmethod
    def setup_once() -> None:
        """Patch nothing: each attempt asks Sentry's client whether it has this integration."""
