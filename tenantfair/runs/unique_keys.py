"""Inserting runs that have unique keys. A unique index over the unfinished runs decides (decision 0037)."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from django.db import IntegrityError, OperationalError, connections, transaction

from tenantfair.db import sqlstates, wakeups
from tenantfair.db.queries import utc_now
from tenantfair.exceptions import RunBusy
from tenantfair.runs import _copying, _statements
from tenantfair.runs.new import Columns
from tenantfair.sql import statement

INDEX: Final = "tenantfair_run_unique_key"

_STATEMENT_ROWS: Final = 500
# A further round is needed only when a key's run finishes between two statements.
_MOST_ROUNDS: Final = 100
_MOST_DEADLOCKS: Final = 8


class Key(NamedTuple):
    """What at most one unfinished run has."""

    unique_key: str
    scope_key: str
    task_path: str


class Enqueued(NamedTuple):
    """The run that an enqueue stands for; `is_new` is False if it was there already."""

    run_id: UUID
    enqueued_at: datetime
    is_new: bool


def insert(alias: str, rows: Sequence[Columns]) -> list[Enqueued]:
    """Insert the rows whose keys are free, or no row if an error is raised; return the run for each row.

    Of several rows with one key the first counts. The caller's transaction stays usable.
    """
    first: dict[Key | UUID, Columns] = {}
    for row in rows:
        first.setdefault(_identity(row), row)
    found = _statements.retried(alias, lambda: _insert_without_deadlock(alias, list(first.values())))
    return [found[_identity(row)] for row in rows]


def holders(alias: str, keys: Sequence[Key]) -> dict[Key, Enqueued]:
    """Return the unfinished run of each key that has one."""
    if not keys:
        return {}
    with connections[alias].cursor() as cursor:
        cursor.execute(statement("find_keyed_runs"), _arrays(keys))
        return {Key(*key): Enqueued(run_id, at, is_new=False) for *key, run_id, at in cursor.fetchall()}


def is_violation(error: IntegrityError) -> bool:
    """Return whether `error` says that an unfinished run has the unique key."""
    return getattr(getattr(error.__cause__, "diag", None), "constraint_name", None) == INDEX


def _insert_without_deadlock(alias: str, rows: list[Columns]) -> dict[Key | UUID, Enqueued]:
    """Insert in the caller's order, which is the order of the queue; after a deadlock, in the order of keys.

    Rolling back to the savepoint frees this batch's keys, and batches in key order cannot deadlock again.
    """
    for _ in range(_MOST_DEADLOCKS if len(rows) > 1 else 0):
        try:
            return _insert_all(alias, rows)
        except OperationalError as error:
            if sqlstates.sqlstate(error) != sqlstates.DEADLOCK_DETECTED:
                raise
        rows = sorted(rows, key=lambda row: _key(row) if row.unique_key else ())
    return _insert_all(alias, rows)


def _insert_all(alias: str, rows: list[Columns]) -> dict[Key | UUID, Enqueued]:
    found: dict[Key | UUID, Enqueued] = {}
    with _copying.duplicates_as_run_exists(), transaction.atomic(using=alias):
        now = utc_now(alias) if len(rows) > _STATEMENT_ROWS else None
        for start in range(0, len(rows), _STATEMENT_ROWS):
            found |= _insert_or_find(alias, rows[start : start + _STATEMENT_ROWS], now)
        due = {row.run_after or row.delay for row in rows if found[_identity(row)].is_new}
        wakeups.request(alias, due=due)
    return found


def _insert_or_find(alias: str, rows: list[Columns], now: datetime | None) -> dict[Key | UUID, Enqueued]:
    found: dict[Key | UUID, Enqueued] = {}
    for _ in range(_MOST_ROUNDS):
        with connections[alias].cursor() as cursor:
            cursor.execute(statement("enqueue_keyed_runs"), {**_arrays(rows), "now": now})
            inserted: dict[UUID, datetime] = dict(cursor.fetchall())
        for row in rows:
            if row.run_id in inserted:
                found[_identity(row)] = Enqueued(row.run_id, inserted[row.run_id], is_new=True)
        found.update(holders(alias, [_key(row) for row in rows if row.run_id not in inserted]).items())
        rows = [row for row in rows if _identity(row) not in found]
        if not rows:
            return found
    raise RunBusy(rows[0].run_id)


def _key(row: Columns) -> Key:
    return Key(row.unique_key or "", row.tenant_id or "", row.task_path)


def _identity(row: Columns) -> Key | UUID:
    return row.run_id if row.unique_key is None else _key(row)


def _arrays(rows: Sequence[Columns] | Sequence[Key]) -> dict[str, list[object]]:
    return dict(zip(rows[0]._fields, map(list, zip(*rows, strict=True)), strict=True))
