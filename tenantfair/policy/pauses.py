"""Pauses and resumes a queue or the whole domain. Both are compare-and-set on the policy's version."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tenantfair.db import wakeups
from tenantfair.models import Policy
from tenantfair.policy.caps import require_scheduler, write_each, write_policy
from tenantfair.policy.records import DefaultPolicy, validate_queue


def pause_domain(*, expected_version: int | None = None, using: str | None = None) -> DefaultPolicy:
    """Start no more runs at all, and return the policy. Running runs end as usual, and enqueues go on.

    Raises `InvalidVersion`, `NotInitialized`, `StaleVersion`, and `InactiveEngine` with the legacy engine.
    """
    return _change(lambda row: {"paused": True}, expected_version, using)


def resume_domain(*, expected_version: int | None = None, using: str | None = None) -> DefaultPolicy:
    """End the pause of the domain. Paused tenants and queues stay paused."""
    return _change(lambda row: {"paused": False}, expected_version, using)


def pause_queue(name: str, *, expected_version: int | None = None, using: str | None = None) -> DefaultPolicy:
    """Start no more runs of this queue for any tenant, and return the policy.

    Raises `InvalidOption` for what cannot name a queue, and what `pause_domain` raises.
    """
    validate_queue(name)
    return _change(lambda row: {"paused_queues": sorted({*row.paused_queues, name})}, expected_version, using)


def resume_queue(
    name: str, *, expected_version: int | None = None, using: str | None = None
) -> DefaultPolicy:
    """End the pause of this queue, and return the policy."""
    validate_queue(name)
    return _change(
        lambda row: {"paused_queues": sorted(set(row.paused_queues) - {name})}, expected_version, using
    )


def _change(
    columns: Callable[[Policy], dict[str, Any]], expected: int | None, using: str | None
) -> DefaultPolicy:
    def write(alias: str, version: int | None) -> DefaultPolicy:
        require_scheduler(alias)
        row = Policy.objects.using(alias).select_for_update(no_key=True).get(id=1)
        written = write_policy(alias, version, **columns(row))
        wakeups.request(alias)
        return written

    return write_each(write, expected, using)
