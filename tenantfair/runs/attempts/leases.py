"""Renews leases and saves checkpoints while tasks run. Nothing is written under a lease that is lost."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, TypeVar
from uuid import UUID

from tenantfair import databases
from tenantfair.claim.records import Lease
from tenantfair.core import payloads
from tenantfair.db import Database
from tenantfair.exceptions import StaleClaim

T = TypeVar("T")


def heartbeat(leases: Sequence[Lease], *, using: str | None = None) -> set[UUID]:
    """Extend `leases`, and return the run ids of those that are still held. The others are lost.

    A cancelled run keeps its place for as long as its lease is passed here, or until its outcome is stored.
    It never waits. If another session has locked a run, its lease is not extended but counts as held.
    """
    return set(extend(leases, using=using))


def extend(leases: Sequence[Lease], *, using: str | None = None) -> dict[UUID, bool]:
    """Do what `heartbeat()` does, and return for each lease that is held whether it was extended.

    Retry soon for a lease that was not extended, because it may expire.
    """
    return dict(_rows_of("heartbeat_leases", leases, using))


def held_tokens(leases: Sequence[Lease], *, using: str | None = None) -> set[UUID]:
    """Return the claim tokens of the leases that are still held, without extending them."""
    return {token for (token,) in _rows_of("held_leases", leases, using)}


def saved_checkpoint(lease: Lease, *, using: str | None = None) -> int:
    """Return the number of the run's last checkpoint, or -1 if the lease is lost."""
    params = {"run_id": lease.run_id, "claim_token": lease.claim_token}
    rows = _rows(_database_of(lease, using), "saved_checkpoint", params)
    return int(rows[0][0]) if rows else -1


def checkpoint(lease: Lease, state: Any, *, using: str | None = None) -> int:
    """Save `state`, reset the count of starts, and return the new checkpoint number. The slot is kept.

    The lease's `checkpoint_seq` must be the stored one, so continue with
    `lease._replace(checkpoint_seq=...)`. Raises `StaleClaim` or `InvalidPayload`.
    """
    return save_state(lease, payloads.encode(state, what="state"), using=using)


def save_state(lease: Lease, text: str, *, using: str | None = None) -> int:
    """Do what `checkpoint()` does, for a state that is encoded already."""
    database = _database_of(lease, using)
    params = {
        "run_id": lease.run_id,
        "claim_token": lease.claim_token,
        "checkpoint_seq": lease.checkpoint_seq,
        "state": text,
        "progress": lease.progress,
    }
    rows = database.retried(partial(_rows, database, "checkpoint_run", params))
    if not rows:
        raise StaleClaim(lease.run_id)
    return int(rows[0][0])


def by_database(
    items: Sequence[T], lease_of: Callable[[T], Lease], using: str | None
) -> Mapping[Database, Sequence[T]]:
    """Group `items` by the database of their leases."""
    if using:
        return {databases.get(using): items} if items else {}
    groups: dict[Database, list[T]] = {}
    for item in items:
        groups.setdefault(_database_of(lease_of(item), None), []).append(item)
    return groups


def _database_of(lease: Lease, using: str | None) -> Database:
    """Return `using`, or else the database on which the lease was claimed, or else that of its tenant."""
    return databases.of_tenant(lease.tenant_id, using or lease.database)


def _rows_of(name: str, leases: Sequence[Lease], using: str | None) -> list[Any]:
    """Run a statement on the database of each lease, and return all rows."""
    rows = []
    for database, own in by_database(leases, lambda lease: lease, using).items():
        params = {"run_id": [each.run_id for each in own], "claim_token": [each.claim_token for each in own]}
        rows += database.retried(partial(_rows, database, name, params))
    return rows


def _rows(database: Database, name: str, params: Mapping[str, Any]) -> list[Any]:
    with database.savepoint():
        return database.rows(name, params)
