"""The queries and locks that the steps of a move share."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final

from django.db.models import F, Q, QuerySet

from tenantfair import audit, databases, policy
from tenantfair.conf.values import SETTING
from tenantfair.db import Database
from tenantfair.exceptions import MoveRefused, UnknownDatabase
from tenantfair.models import Partition, PeriodicTask, Run
from tenantfair.models.runs import lease_has_expired
from tenantfair.policy.tenants import lock_partition
from tenantfair.runs.states import IS_CLAIMED, IS_UNCLAIMED, NO_CLAIM, UNFINISHED, ids_in_states, in_states
from tenantfair.utils.quantities import shown

# The entries of `move_state` that say that rows are being handed over.
UNDER_WAY: Final = ("batch", "batches")


@dataclass(frozen=True, slots=True)
class Route:
    """A tenant, the alias that it leaves, and the alias that it moves to."""

    tenant: str
    source: str
    target: str

    @property
    def source_database(self) -> Database:
        return Database(self.source)

    @property
    def target_database(self) -> Database:
        return Database(self.target)

    def partition(self, alias: str) -> QuerySet[Partition]:
        return Partition.objects.using(alias).filter(scope_key=self.tenant)

    def unfinished(self, alias: str) -> QuerySet[Run]:
        return Run.objects.using(alias).filter(in_states(UNFINISHED), scope_key=self.tenant)

    def unfinished_ids(self, *conditions: Q) -> list[int]:
        """Return the sorted ids of the tenant's unfinished runs on the source that meet `conditions`."""
        runs = Run.objects.using(self.source).filter(*conditions, scope_key=self.tenant)
        return ids_in_states(runs, UNFINISHED)

    def moved_to(self, alias: str) -> str | None:
        """Return where the tenant has moved to from `alias`, if it has left that database."""
        return self.partition(alias).values_list("moved_to", flat=True).first()

    def onward(self) -> Route | None:
        """Return the route by which the tenant has left the target, if it has."""
        following = self.moved_to(self.target)
        return None if following is None else Route(self.tenant, self.target, listed(following))

    def periodic_tasks(self) -> QuerySet[PeriodicTask]:
        return PeriodicTask.objects.using(self.source).filter(tenant=self.tenant)

    def claimed(self) -> QuerySet[Run]:
        """Return the tenant's runs on the source that have a lease, live or expired."""
        return Run.objects.using(self.source).filter(IS_CLAIMED, scope_key=self.tenant)

    def may_leave(self) -> Q:
        """Return the condition that a run has no lease, or one that a claim could take over."""
        is_manual = policy.get_default(using=self.source).lease_recovery == "manual"
        return IS_UNCLAIMED | (Q() if is_manual else lease_has_expired())

    def lock(self, alias: str) -> Partition:
        """Lock the tenant's partition on `alias`, creating it if need be."""
        return lock_partition(Partition.objects.using(alias), self.tenant)

    def store(self, row: Partition, **entries: Any) -> None:
        """Change entries of a locked partition's `move_state`. None removes an entry."""
        merged = (row.move_state or {}) | entries
        row.move_state = {key: value for key, value in merged.items() if value is not None}
        self.partition(str(row._state.db)).update(move_state=row.move_state)

    def require_left(self, source: Partition) -> None:
        """Raise `MoveRefused` unless the source's partition still names the target."""
        if source.moved_to != self.target:
            raise MoveRefused(f"the move from {self.source!r} was reversed, or the tenant was removed")


def listed(alias: str) -> str:
    """Return `alias`; raise `UnknownDatabase` unless tenants can be on it."""
    if alias not in (known := databases.aliases()):
        raise UnknownDatabase(alias, f"{shown(alias)} is not in {SETTING}['DATABASES'] = {list(known)}")
    return alias


def end_leases(runs: QuerySet[Run]) -> None:
    """End the expired leases of `runs` as if they had been given back. Their workers can write no more."""
    runs.filter(IS_CLAIMED).update(wake_at=F("claimed_at"), **NO_CLAIM)


def state_of(row: Partition | None) -> dict[str, Any]:
    """Return a partition's `move_state`, whose entries decision 0044 lists."""
    return {} if row is None else row.move_state or {}


@contextmanager
def transaction_on(alias: str) -> Iterator[None]:
    """Open a transaction with short waits for locks: no server can detect a deadlock across two databases."""
    database = Database(alias)
    is_outermost = not database.in_transaction
    with audit.attributed(alias), database.short_lock_waits(through_commit=is_outermost):
        if is_outermost:
            database.execute("move_session")
        yield
