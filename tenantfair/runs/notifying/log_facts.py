"""Builds the text and the `extra` of log records about one run, and its labels."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from tenantfair import frameworks
from tenantfair.claim.records import Lease, Poisoned
from tenantfair.conf import get_settings
from tenantfair.core.display import quoted


def about(event: str, run: Lease | Poisoned, worker_id: str | None = None) -> dict[str, Any]:
    """Return the `extra` of a record about one run."""
    return {"event": event, "worker_id": worker_id, **run_facts(run)}


def run_facts(run: Lease | Poisoned) -> dict[str, Any]:
    """Return a record's attributes for one run. They name the tenant only if `LOG_TENANTS` is set."""
    facts: dict[str, Any] = {"run_id": str(run.run_id), "task": run.task_path}
    if isinstance(run, Lease):
        facts["attempt"] = run.attempt
    return facts | {"tenant": run.tenant_id} if get_settings().log_tenants else facts


def task_and_queue(lease: Lease) -> tuple[str, str]:
    """Return a run's labels in the metrics by task. Another framework's task has its own name."""
    return frameworks.task_name(lease.task_path), lease.queue_name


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
