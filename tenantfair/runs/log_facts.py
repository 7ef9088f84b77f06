"""Builds the text and the `extra` of log records about one run, and reports poisoned runs."""

from __future__ import annotations

import logging
from datetime import timedelta
from typing import Any

from tenantfair import frameworks
from tenantfair.claim.records import Lease, Poisoned
from tenantfair.conf import get_settings
from tenantfair.core.display import quoted
from tenantfair.core.errors import bounded
from tenantfair.exceptions import RunPoisoned
from tenantfair.telemetry.failures import report_failure
from tenantfair.telemetry.logs import log_safely


def about(event: str, run: Lease | Poisoned, worker_id: str | None = None) -> dict[str, Any]:
    """Return the `extra` of a record about one run."""
    return {"event": event, "worker_id": worker_id, **run_facts(run)}


def run_facts(run: Lease | Poisoned) -> dict[str, Any]:
    """Return a record's attributes for one run. They name the tenant only if `LOG_TENANTS` is set."""
    facts: dict[str, Any] = {"run_id": str(run.run_id), "task": run.task_path}
    if isinstance(run, Lease):
        facts["attempt"] = run.attempt
    return facts | {"tenant": run.tenant_id} if get_settings().log_tenants else facts


def end_facts(lease: Lease, seconds: float) -> dict[str, Any]:
    """Return the attributes that a record about the end of an attempt has besides `run_facts()`."""
    return {"duration_ms": round(seconds * 1000), "waited_ms": round(lease.waited * 1000)}


def end_line(lease: Lease, what: str, seconds: float, again: timedelta | None = None) -> tuple[Any, ...]:
    """Return the message and the arguments of the record for an attempt that ended after `seconds`.

    Attempts are numbered by failures, as `retry_limit` counts them. `again` is the wait before a retry.
    """
    details = f"attempt {lease.failures + 1}"
    # Another framework has its own limit.
    if not frameworks.is_foreign(lease.task_path):
        details += f" of {max(lease.failures, lease.retry_limit) + 1}"
    if again is not None:
        details += f", again in {_duration(again.total_seconds())}"
    details += f", waited {_duration(lease.waited)}"
    if lease.tenant_id is not None and get_settings().log_tenants:
        details += f", tenant {quoted(lease.tenant_id)}"
    return "Run %s of %s %s after %s (%s)", lease.run_id, lease.task_path, what, _duration(seconds), details


def _duration(seconds: float) -> str:
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 10:
        return f"{seconds:.1f} s"
    if seconds < 120:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7200 else f"{seconds / 3600:.1f} h"


def report_poisoned(logger: logging.Logger, run: Poisoned, worker_id: str | None, *, using: str) -> None:
    """Report a poisoned run as a failure, and tell the framework that has its task; never raises.

    Its attempts left no exception, so there are no frames to show.
    """
    report_failure(
        logger,
        "Run %s of %s is poisoned: %s",
        run.run_id,
        run.task_path,
        run.poison_reason,
        error=RunPoisoned(
            f"{run.task_path} was started too often without an outcome; it may kill its worker"
        ),
        extra=about("run_poisoned", run, worker_id),
        tenant_id=run.tenant_id,
    )
    try:
        if (framework := frameworks.owner(run.task_path)) is not None:
            framework.on_poisoned(run.run_id, using)
    except Exception as error:  # the other runs of the same claim or reap must still be reported
        message = "Run %s: its framework could not be told that it is poisoned"
        facts = about("receiver_left", run, worker_id)
        log_safely(logger, logging.ERROR, message, run.run_id, exc_info=bounded(error), extra=facts)
