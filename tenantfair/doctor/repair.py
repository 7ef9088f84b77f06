"""Repairs derived data: counts, partitions, ring positions, identities, the policy row and wake-ups."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final

from django.db import OperationalError, connections, transaction
from psycopg.errors import DeadlockDetected, LockNotAvailable

from tenantfair.conf import get_settings
from tenantfair.db import wakeups
from tenantfair.doctor.examine import examine
from tenantfair.doctor.kinds import MISFITS, UNCLAIMABLE
from tenantfair.exceptions import SchemaMismatch, TenantFairError
from tenantfair.sql import load

LOCK_TIMEOUT_MS: Final = 5_000

_LOCKS: Final = {
    table: f"LOCK TABLE {table} IN SHARE ROW EXCLUSIVE MODE"
    for table in ("tenantfair_run", "tenantfair_schedule")
}

_WORDS: Final = {
    "identity_moved": "{name}: the last number handed out was {before}, is {after}",
    "policy_restored": "the policy row was put back, as a fresh install has it",
    "count_changed": "count of {name!r}: was {before}, is {after}",
    "position_dropped": "ring position {before} of {name!r}: deleted, as it had no partition",
    "partition_added": "partition of {name!r}: added",
    "position_added": "ring position {after} of {name!r}: added",
    "notes_dropped": "{before} left-over notes for {name!r}: deleted",
    "woken": "{name!r} was parked with work that can start: woken",
    "reinstalled": "{name}: put right",
}
# Changes that name a table; the others name a scope.
_OF_TABLES: Final = ("identity_moved", "policy_restored")


class RepairBlocked(TenantFairError):
    """Another session holds a lock that the repair needs. At most an identity has changed; try again."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Change:
    """One repair: its kind, the scope, table or object, and the value before and after."""

    what: str
    name: str
    before: int | None = None
    after: int | None = None

    def __str__(self) -> str:
        return _WORDS[self.what].format(name=self.name, before=self.before, after=self.after)


def repair(using: str | None = None, *, lock_timeout_ms: int = LOCK_TIMEOUT_MS) -> list[Change]:
    """Repair the domain in one transaction and return every change.

    Counts are recomputed under the locks that commits take, so only commits for those scopes wait and no run
    is counted twice. Advancing an identity locks its table against writers. A second call changes nothing.
    Raises `SchemaMismatch` if the schema does not fit, `RepairBlocked` after waiting `lock_timeout_ms` for a
    lock, and `RuntimeError` inside a transaction.
    """
    alias = using or get_settings().database
    report = examine(alias)
    if not report.fits:
        raise SchemaMismatch(
            [example for finding in report.findings if finding.id in MISFITS for example in finding.examples],
            "Nothing was repaired.",
        )
    with blocked_as_such(), transaction.atomic(using=alias, durable=True):
        changes = _Repair(alias, lock_timeout_ms).all(
            finds_lost=UNCLAIMABLE.isdisjoint(finding.id for finding in report.findings)
        )
        if changes:
            wakeups.request(alias)
        return changes


@contextmanager
def blocked_as_such() -> Iterator[None]:
    """Turn a lock timeout into `RepairBlocked`."""
    try:
        yield
    except OperationalError as error:
        if isinstance(error.__cause__, (LockNotAvailable, DeadlockDetected)):
            raise RepairBlocked(f"nothing was changed, try again: {error}") from error
        raise


class _Repair:
    """The steps of a repair, in the order of their dependencies.

    Locks are taken in the order of `tenantfair_fold()`: new partitions by scope, then all counts by scope.
    Later steps touch only rows that are already locked.
    """

    def __init__(self, alias: str, lock_timeout_ms: int) -> None:
        self._alias = alias
        self._changes: list[Change] = []
        # Each statement must see what was committed while the one before it waited for locks.
        self._execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE")
        self._execute("SELECT set_config('lock_timeout', %s::text, true)", [f"{lock_timeout_ms}ms"])

    def all(self, *, finds_lost: bool) -> list[Change]:
        self._move_identities()
        self._restore_policy()
        self._change("partition_added", "doctor_add_partitions", scopes=None)
        self._change("position_added", "doctor_add_positions")
        drifted = self._execute(load("doctor_drifted"))
        self._recount([scope for scope, _ in drifted])
        self._replace([scope for scope, is_orphan in drifted if is_orphan])
        self._change("notes_dropped", "doctor_drop_notes")
        self._nudge([change.name for change in self._changes if change.what not in _OF_TABLES])
        if finds_lost:
            lost = sorted(scope for (scope,) in self._execute(load("doctor_lost")))
            self._nudge(lost)
            self._changes += (Change(what="woken", name=scope) for scope in lost)
        return self._changes

    def _nudge(self, scopes: list[str]) -> None:
        # A write that bypassed the counts bypassed the wake-up too, also for runs that are not due yet.
        self._execute(load("doctor_nudge"), {"scopes": sorted(set(scopes))})

    def _move_identities(self) -> None:
        for behind in self._execute(load("doctor_identities")):
            # Lock out writers: one that draws a number meanwhile could make setval move the sequence back.
            self._execute(_LOCKS[behind[0]])
        for relation, sequence, last, highest in self._execute(load("doctor_identities")):
            self._execute(load("doctor_set_identity"), {"sequence": sequence, "highest": highest})
            self._changes.append(
                Change(what="identity_moved", name=relation, before=last or 0, after=highest)
            )

    def _restore_policy(self) -> None:
        with connections[self._alias].cursor() as cursor:
            cursor.execute(load("restore_policy_row"))
            if cursor.rowcount:
                self._changes.append(Change(what="policy_restored", name="tenantfair_policy"))

    def _replace(self, orphans: list[str]) -> None:
        # This cannot wait: another insert of such a partition fails while its ring position exists.
        self._change("position_dropped", "doctor_drop_orphans", scopes=orphans)
        self._change("partition_added", "doctor_add_partitions", scopes=orphans)
        self._recount(orphans)

    def _recount(self, scopes: list[str]) -> None:
        # Two statements: one that both locked and counted would count what it saw before it waited.
        self._execute(load("doctor_lock_counts"), {"scopes": scopes})
        self._change("count_changed", "doctor_recount", scopes=scopes)

    def _change(self, what: str, name: str, **parameters: Any) -> None:
        self._changes += (
            Change(what=what, name=scope, before=before, after=after)
            for scope, before, after in sorted(self._execute(load(name), parameters), key=itemgetter(0))
        )

    def _execute(self, statement: str, parameters: Any = None) -> list[tuple[Any, ...]]:
        with connections[self._alias].cursor() as cursor:
            cursor.execute(statement, parameters or None)
            return cursor.fetchall() if cursor.description else []
