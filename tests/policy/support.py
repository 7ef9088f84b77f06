"""Writes runs and reads the rows that the tests of the policy compare."""

from __future__ import annotations

import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any

from django.utils import timezone

from tenantfair import claim
from tenantfair.models import Partition, Policy, Run, Schedule

PAST = datetime(2020, 1, 1, tzinfo=UTC)
FUTURE = datetime(2999, 1, 1, tzinfo=UTC)
MAX = 2_147_483_647


def make_run(tenant_id: str | None, *, using: str = "default", **values: Any) -> Run:
    """Write a run as raw as the database lets us."""
    if not values.keys() & {"wake_at", "claim_token", "status", "poisoned_at"}:
        values["wake_at"] = PAST
    if "claim_token" in values:
        values.setdefault("claimed_at", PAST)
    return Run.objects.using(using).create(tenant_id=tenant_id, task_path="tests.tasks.nothing", **values)


def claimed(**values: Any) -> dict[str, Any]:
    return {"claim_token": uuid.uuid4(), "tenant_admitted_at": PAST, **values}


def rows() -> tuple[list[Any], list[Any], list[Any]]:
    """Everything that a policy write could touch, byte for byte."""
    return (
        list(Policy.objects.values_list()),
        list(Partition.objects.order_by("scope_key").values_list()),
        list(Schedule.objects.order_by("ring_position").values_list()),
    )


@contextmanager
def unchanged() -> Iterator[None]:
    before = rows()
    yield
    assert rows() == before


def queue(tenant_id, count=1, **columns):
    columns.setdefault("wake_at", timezone.now() - timedelta(minutes=1))
    Run.objects.bulk_create(
        Run(tenant_id=tenant_id, task_path="tests.support.tasks.echo", **columns) for _ in range(count)
    )


def started(demand=20):
    return Counter(lease.tenant_id for lease in claim.claim_due(demand, allow_in_transaction=True).leases)


def stored():
    return list(Partition.objects.order_by("pk").values()), list(Policy.objects.values())
