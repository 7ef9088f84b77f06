"""Builds the `extra` of log records about one run, and reports poisoned runs."""

from __future__ import annotations

import logging
from typing import Any

from tenantfair.claim.records import Lease, Poisoned
from tenantfair.conf import get_settings
from tenantfair.exceptions import RunPoisoned
from tenantfair.telemetry.failures import report_failure


def about(event: str, run: Lease | Poisoned, worker_id: str | None = None) -> dict[str, Any]:
    """Return the `extra` of a record about one run."""
    return {"event": event, "worker_id": worker_id, **run_facts(run)}


def run_facts(run: Lease | Poisoned) -> dict[str, Any]:
    """Return a record's attributes for one run. They name the tenant only if `LOG_TENANTS` is set."""
    facts: dict[str, Any] = {"run_id": str(run.run_id), "task": run.task_path}
    if isinstance(run, Lease):
        facts["attempt"] = run.attempt
    return facts | {"tenant": run.tenant_id} if get_settings().log_tenants else facts


def report_poisoned(logger: logging.Logger, run: Poisoned, worker_id: str | None) -> None:
    """Report a poisoned run as a failure. Its attempts left no exception, so there are no frames to show."""
    report_failure(
        logger,
        "Run %s is poisoned: %s",
        run.run_id,
        run.poison_reason,
        error=RunPoisoned(
            f"{run.task_path} was started too often without an outcome; it may kill its worker"
        ),
        extra=about("run_poisoned", run, worker_id),
        tenant_id=run.tenant_id,
    )
