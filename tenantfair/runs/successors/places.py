"""Keeps and reads the places of lost attempts whose tasks may still execute. `sql/places/` has the rules."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from uuid import UUID

from tenantfair.db import Database, wakeups


def renew(database: Database, tokens: Iterable[UUID]) -> None:
    """Say that the tasks of these lost leases still execute."""
    if listed := list(tokens):
        database.execute("keep_keys", {"tokens": listed, "are_executing": True})


def free(database: Database, tokens: Iterable[UUID]) -> None:
    """Say that the tasks of these lost leases have stopped, or have never begun."""
    if listed := list(tokens):
        database.execute("keep_keys", {"tokens": listed, "are_executing": False})
        wakeups.request(database.alias)


def of_tenant(database: Database, scope_key: str) -> dict[UUID, str]:
    """Return a tenant's runs that have a place or keep a serial key, each with that key or ""."""
    return dict(database.rows("tenant_places", {"scope_key": scope_key}))


def followed_by(database: Database, ids: Sequence[UUID]) -> dict[UUID, UUID]:
    """Return the run whose lost attempt each of these runs or batches waits for, if there is one."""
    return dict(database.rows("followed_places", {"ids": list(ids)})) if ids else {}


def executing(database: Database, ids: Iterable[UUID | str]) -> set[UUID]:
    """Return those of these runs whose cancelled or interrupted tasks may still execute."""
    listed = [str(each) for each in ids]
    return {run_id for (run_id,) in database.rows("executing_runs", {"ids": listed})} if listed else set()


def find(
    database: Database, *, scope_key: str | None, parent: str | None, queue: str | None
) -> list[tuple[str, UUID]]:
    """Return the tenant and the run of each place of a tenant or a group in a queue. None stands for any."""
    rows = database.rows("find_places", {"scope_key": scope_key, "parent": parent, "queue": queue})
    return [(key, run_id) for key, run_id in rows]
