"""The operations of a lease's holder while its task runs. After the lease is lost they write nothing."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeVar
from uuid import UUID

from tenantfair import databases
from tenantfair.claim.base import Lease
from tenantfair.core import payloads
from tenantfair.exceptions import StaleClaim
from tenantfair.runs import _statements
from tenantfair.sql import load

T = TypeVar("T")


def heartbeat(leases: Sequence[Lease], *, using: str | None = None) -> set[UUID]:
    """Extend `leases` and return the ids of those whose fence still holds; the others are lost.

    Never waits: a row that another session has locked keeps its lease for now and counts as held.
    """
    return set(extend(leases, using=using))


def extend(leases: Sequence[Lease], *, using: str | None = None) -> dict[UUID, bool]:
    """As `heartbeat()`, and say of each run whose fence holds whether its lease was extended.

    It was not where another session has locked the row; try again soon, for the lease may end meanwhile.
    """
    return dict(_rows_of("heartbeat_leases", leases, using))


def held_tokens(leases: Sequence[Lease], *, using: str | None = None) -> set[UUID]:
    """Return the claim tokens of the leases whose fence still holds, without extending them."""
    return {token for (token,) in _rows_of("held_leases", leases, using)}


def _rows_of(statement: str, leases: Sequence[Lease], using: str | None) -> list[Any]:
    """Run `statement` on the database of each lease, and return all rows."""
    found = []
    for alias, own in by_database(leases, lambda lease: lease, using).items():
        params = {"run_id": [each.run_id for each in own], "claim_token": [each.claim_token for each in own]}
        found += _statements.retried(alias, partial(_statements.rows, alias, load(statement), params))
    return found


def saved_checkpoint(lease: Lease, *, using: str | None = None) -> int:
    """Return the number of the last checkpoint stored under the claim of `lease`, -1 when that is lost."""
    alias = database_of(lease, using)
    params = {"run_id": lease.run_id, "claim_token": lease.claim_token}
    found = _statements.rows(alias, load("saved_checkpoint"), params)
    return int(found[0][0]) if found else -1


def checkpoint(lease: Lease, state: Any, *, using: str | None = None) -> int:
    """Save `state`, reset the count of starts, and return the new checkpoint number. The slot is kept.

    The lease's own `checkpoint_seq` must be the stored one: afterwards go on with
    `lease._replace(checkpoint_seq=...)`. Raises `StaleClaim` or `InvalidPayload`.
    """
    alias = database_of(lease, using)
    params = {
        "run_id": lease.run_id,
        "claim_token": lease.claim_token,
        "checkpoint_seq": lease.checkpoint_seq,
        "state": payloads.encode(state, what="state"),
    }
    found = _statements.retried(alias, lambda: _statements.rows(alias, load("checkpoint_run"), params))
    if not found:
        raise StaleClaim(lease.run_id)
    return int(found[0][0])


def database_of(lease: Lease, using: str | None) -> str:
    """Return `using`, or else the alias on which the lease was claimed, or else that of its tenant."""
    return databases.of_tenant(lease.tenant_id, using or lease.database).alias


def by_database(
    items: Sequence[T], lease_of: Callable[[T], Lease], using: str | None
) -> dict[str, Sequence[T]]:
    """Group `items` by the `database_of()` their leases."""
    if using:
        return {databases.get(using).alias: items} if items else {}
    groups: dict[str, list[T]] = {}
    for item in items:
        groups.setdefault(database_of(lease_of(item), None), []).append(item)
    return dict(groups)
