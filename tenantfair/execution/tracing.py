"""Describes an attempt to OpenTelemetry and Sentry, without its arguments, result or error message."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import AbstractContextManager
from typing import Any

from tenantfair.claim.records import Lease
from tenantfair.conf import get_settings
from tenantfair.runs import Failed, Outcome, Retry
from tenantfair.runs.outcomes import outcome_name
from tenantfair.telemetry import otel, sentry

Course = Generator[Any, Any, Outcome]


def traced(attempt: Course, lease: Lease, worker_id: str | None) -> Course:
    """Wrap `attempt` for the libraries that the project uses. Run the result in a context of its own."""
    if otel.is_enabled():
        attempt = _in_span(attempt, lease, worker_id)
    if sentry.is_enabled():
        tags = {
            "tenant": lease.tenant_id,
            "run_id": str(lease.run_id),
            "task": lease.task_path,
            "queue": lease.queue_name,
            "attempt": lease.attempt,
            "worker_id": worker_id,
        }
        attempt = _in_scope(attempt, sentry.attempt_scope(tags))
    return attempt


def _in_scope(attempt: Course, scope: AbstractContextManager[object]) -> Course:
    with scope:
        return (yield from attempt)


def _in_span(attempt: Course, lease: Lease, worker_id: str | None) -> Course:
    name = f"process {lease.queue_name}"
    otel.start_span(lease.claim_token, name, lease.trace_context, _at_start(lease, worker_id))
    at_end: otel.Attributes = {"error.type": "_OTHER"}
    try:
        outcome = yield from attempt
        at_end = _at_end(outcome)
        return outcome
    finally:
        otel.end_span(lease.claim_token, at_end)


def _at_start(lease: Lease, worker_id: str | None) -> otel.Attributes:
    attributes = {
        "messaging.system": "tenantfair",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": lease.queue_name,
        "messaging.message.id": str(lease.run_id),
        "messaging.client.id": worker_id,
        "tenantfair.task": lease.task_path,
        "tenantfair.tenant": lease.tenant_id if get_settings().log_tenants else None,
    }
    return {name: value for name, value in attributes.items() if value is not None} | {
        "tenantfair.attempt": lease.attempt,
        "tenantfair.failures": lease.failures,
    }


def _at_end(outcome: Outcome) -> otel.Attributes:
    attributes = {"tenantfair.outcome": outcome_name(outcome)}
    if isinstance(outcome, (Failed, Retry)):
        attributes["error.type"] = outcome.error["exception_class_path"]
    return attributes
