"""Finds expired leases and decides what a reap does with each. Nothing here changes a row."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final, Literal
from uuid import UUID

from django.db.models import F, QuerySet
from django.db.models.functions import Now

from tenantfair import databases
from tenantfair.conf.values import MAX_CAP
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only, pk_in
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Run
from tenantfair.models.runs import expired_before, lease_has_expired
from tenantfair.policy import DefaultPolicy, get_default
from tenantfair.runs.states import SLICES
from tenantfair.utils.quantities import is_integer, shown

DEFAULT_LIMIT: Final = 100
# How many expired leases are compared to find the oldest. An index on their age would slow every claim.
WINDOW: Final = 1000

Action = Literal["retry", "dead_letter"]


@dataclass(frozen=True, kw_only=True, slots=True)
class StaleLease:
    """One expired lease. `owner` is the worker that claimed the run.

    `attempts` counts the starts since the run's last outcome or checkpoint, this one included. `would_action`
    is `dead_letter` if that was the last of `max_attempts`, and `retry` otherwise.
    """

    run_id: UUID
    tenant_id: str | None
    task_path: str
    queue_name: str
    owner: str | None
    attempts: int
    max_attempts: int
    expired_at: datetime
    overdue: timedelta
    would_action: Action


def stale(
    limit: int = DEFAULT_LIMIT, *, among: QuerySet[Any] | None = None, using: str | None = None
) -> list[StaleLease]:
    """Return up to `limit` expired leases, oldest first. It locks nothing, and works while reaping is off.

    It reads at most 1,000 expired leases, or `limit` if that is more, and returns the oldest of those.
    Raises `InvalidOption` for a bad `limit` or `among`.
    """
    validate_selection(limit, among)
    return [lease for _, lease in oldest(limit, among, using)]


def count_stale(limit: int = WINDOW, *, among: QuerySet[Any] | None = None, using: str | None = None) -> int:
    """Return how many leases have expired. The count stops at `limit`."""
    validate_selection(limit, among)
    counts = databases.on_each(lambda alias: len(_expired_keys(databases.get(alias), limit, among)), using)
    return min(sum(counts.values()), limit)


def oldest(limit: int, among: QuerySet[Any] | None, using: str | None) -> list[tuple[str, StaleLease]]:
    """Return the leases that are the most overdue on any database, each with its alias."""
    by_alias = databases.on_each(
        lambda alias: find(databases.get(alias), limit, among, get_default(using=alias)), using
    )
    merged = [(alias, lease) for alias, by_key in by_alias.items() for lease in by_key.values()]
    return sorted(merged, key=lambda pair: -pair[1].overdue)[:limit]


def validate_selection(limit: object, among: object) -> None:
    if not is_integer(limit, 1, MAX_CAP):
        raise InvalidOption("limit", f"a limit is an integer in 1..{MAX_CAP}, not {shown(limit)}")
    if among is not None and not (
        isinstance(among, QuerySet) and issubclass(among.model, Run) and not among.query.is_sliced
    ):
        raise InvalidOption("among", "among is a queryset of runs that is not sliced")


def find(
    database: Database, limit: int, among: QuerySet[Any] | None, policy: DefaultPolicy, *, lock: bool = False
) -> dict[int, StaleLease]:
    """Return the oldest expired leases by the primary key of their run.

    With `lock`, their rows are locked, and those that another session has locked are skipped.
    """
    window = _expired_keys(database, max(limit, WINDOW), among)
    # The rule is checked again, on the locked version of each row: a heartbeat, an outcome or a claim that
    # committed in the meantime has changed claimed_at. Naming the token too could let the planner read the
    # whole index of claimed runs.
    expired = Run.objects.using(database.alias).filter(pk_in(window), claimed_at__lt=expired_before())
    expired = expired.order_by("claimed_at", "id")
    if lock:
        expired = expired.select_for_update(no_key=True, skip_locked=True)
    rows = expired.annotate(age=Now() - F("claimed_at")).values_list(
        "id",
        "run_id",
        "tenant_id",
        "task_path",
        "queue_name",
        "claimed_by",
        "claim_attempts",
        "claimed_at",
        "age",
        named=True,
    )
    with index_scans_only(database.alias):
        first: list[Any] = list(rows[:limit])
    lease = timedelta(seconds=policy.lease_seconds)
    return {
        row.id: StaleLease(
            run_id=row.run_id,
            tenant_id=row.tenant_id,
            task_path=row.task_path,
            queue_name=row.queue_name,
            owner=row.claimed_by,
            attempts=row.claim_attempts,
            max_attempts=policy.max_attempts,
            expired_at=row.claimed_at + lease,
            overdue=row.age - lease,
            # The claim counts a start when it grants it, so the count includes the expired attempt.
            would_action="dead_letter" if row.claim_attempts >= policy.max_attempts else "retry",
        )
        for row in first
    }


def _expired_keys(database: Database, limit: int, among: QuerySet[Any] | None) -> list[int]:
    """Return runs with an expired lease in the order of their index, so that `limit` ends the scan."""
    runs = Run.objects.all() if among is None else among
    ordered = runs.using(database.alias).filter(lease_has_expired()).order_by(*SLICES["claimed"].order)
    with index_scans_only(database.alias):
        return list(ordered.values_list("id", flat=True)[:limit])
