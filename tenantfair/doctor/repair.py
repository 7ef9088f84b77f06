"""Repairs derived data, and recreates the functions and triggers from the shipped files."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final

from django.db import OperationalError, transaction

from tenantfair import databases, schema, sql
from tenantfair.claim import handovers
from tenantfair.db import Database, wakeups
from tenantfair.db.sqlstates import DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, sqlstate
from tenantfair.doctor import batches
from tenantfair.doctor.examination import changed_functions, examine
from tenantfair.doctor.identities import identities_behind
from tenantfair.doctor.kinds import MISFITS, UNCLAIMABLE
from tenantfair.exceptions import SchemaMismatch, TenantFairError
from tenantfair.sql import manifest

LOCK_TIMEOUT_MS: Final = 5_000

_MESSAGES: Final = {
    "identity_moved": "{name}: the last number handed out was {before}, is {after}",
    "policy_restored": "the policy row was put back, as a fresh install has it",
    "count_changed": "count of {name!r}: was {before}, is {after}",
    "position_dropped": "ring position {before} of {name!r}: deleted, as it had no partition",
    "partition_added": "partition of {name!r}: added",
    "position_added": "ring position {after} of {name!r}: added",
    "batch_recounted": "batch {name}: recounted, with {after} unfinished members",
    "key_passed": "a serial key of {name!r}: had {before} holders, goes to one run",
    "notes_dropped": "{before} left-over notes for {name!r}: deleted",
    "woken": "{name!r} was parked with work that can start: woken",
    "reinstalled": "{name}: put right",
}
# Changes that name a table or a batch; the others name a scope.
_UNSCOPED_CHANGES: Final = ("identity_moved", "policy_restored", "batch_recounted")
# These triggers cannot be replaced. Each has a statement that drops it.
_CONSTRAINT_TRIGGERS: Final = {
    "tenantfair_pending_fold": "doctor_drop_fold_trigger",
    "tenantfair_debounce": "doctor_drop_debounce_trigger",
}


class RepairBlocked(TenantFairError):
    """Another session holds a lock that the repair needs. At most an identity has changed; try again."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Change:
    """One repair: its kind, the scope, batch, table or object, and the value before and after."""

    what: str
    name: str
    before: int | None = None
    after: int | None = None

    def __str__(self) -> str:
        return _MESSAGES[self.what].format(name=self.name, before=self.before, after=self.after)


def repair(using: str | None = None, *, lock_timeout_ms: int = LOCK_TIMEOUT_MS) -> list[Change]:
    """Repair the domain in one transaction and return every change.

    Counts are recomputed under the locks that commits take, so only commits for those scopes wait and no run
    is counted twice. Advancing an identity locks its table against writers. A second call changes nothing.
    Raises `SchemaMismatch` if the schema does not fit, `RepairBlocked` after waiting `lock_timeout_ms` for a
    lock, and `RuntimeError` inside a transaction.
    """
    database = databases.default(using)
    report = examine(database.alias)
    if not report.fits:
        raise SchemaMismatch(
            [example for finding in report.findings if finding.id in MISFITS for example in finding.examples],
            "Nothing was repaired.",
        )
    with _repair_transaction(database):
        database.execute("doctor_begin_repair")
        database.execute("set_lock_timeout", [f"{lock_timeout_ms}ms"])
        can_claim = UNCLAIMABLE.isdisjoint(finding.id for finding in report.findings)
        changes = _Repair(database).run(can_claim=can_claim)
        if changes:
            wakeups.request(database.alias)
        return changes


def reinstall(using: str | None = None, *, lock_timeout_ms: int = LOCK_TIMEOUT_MS) -> list[Change]:
    """Recreate all functions and triggers in one transaction, and return the problems that this solved.

    This also enables the triggers and binds the functions to their current schema. `repair` counts the runs
    that were written while triggers were missing. Raises `SchemaMismatch` if a migration is pending or
    of a later version, or a table or column is missing, `RepairBlocked` after waiting `lock_timeout_ms` for a
    lock, and `RuntimeError` inside a transaction.
    """
    database = databases.default(using)
    before = _problems(database)
    # A table or a column cannot be recreated without losing rows.
    is_beyond_repair = any(problem.kind in {"table", "column"} for problem in before)
    if schema.pending_migrations(database.alias) or is_beyond_repair:
        raise SchemaMismatch([problem.text for problem in before], schema.remedy(database.alias))
    if later := schema.later_migrations(database.alias):
        text = f"found migration {later[-1]} applied, whose functions this version would overwrite"
        raise SchemaMismatch([text], schema.INSTALL_LATER_VERSION)
    broken_triggers = {problem.name.partition(".")[2] for problem in before if problem.kind == "trigger"}
    with _repair_transaction(database):
        database.execute("set_lock_timeout", [f"{lock_timeout_ms}ms"])
        database.execute("doctor_lock_tables")
        database.raw(sql.pinned(manifest.creation()))
        for trigger, definition in manifest.triggers().items():
            if trigger in _CONSTRAINT_TRIGGERS:
                # Dropping it waits for every transaction that has written to its table, so keep a sound one.
                if trigger not in broken_triggers:
                    continue
                database.execute(_CONSTRAINT_TRIGGERS[trigger])
            database.raw(sql.pinned(definition))
        after = _problems(database)
    return [Change(what="reinstalled", name=problem.text) for problem in before if problem not in after]


def _problems(database: Database) -> list[schema.Problem]:
    return schema.diagnose(database) + [
        schema.Problem("function", name, f"function {name} is not the shipped text")
        for name in changed_functions(database)
    ]


@contextmanager
def _repair_transaction(database: Database) -> Iterator[None]:
    """Open an outermost transaction, and turn a lock timeout or a deadlock in it into `RepairBlocked`."""
    try:
        with transaction.atomic(using=database.alias, durable=True):
            yield
    except OperationalError as error:
        if sqlstate(error) in {LOCK_NOT_AVAILABLE, DEADLOCK_DETECTED}:
            raise RepairBlocked(f"nothing was changed, try again: {error}") from error
        raise


class _Repair:
    """The steps of a repair, in the order of their dependencies.

    Locks are taken in the order of `tenantfair_fold()`: new partitions by scope, then all counts by scope.
    Later steps touch only rows that are already locked.
    """

    def __init__(self, database: Database) -> None:
        self._database = database
        self._changes: list[Change] = []

    def run(self, *, can_claim: bool) -> list[Change]:
        """Run the steps. Finding lost wake-ups calls the claim's functions, so it needs `can_claim`."""
        self._move_identities()
        if self._database.execute("restore_policy_row"):
            self._changes.append(Change(what="policy_restored", name="tenantfair_policy"))
        self._change("partition_added", "doctor_add_partitions", scopes=None)
        self._change("position_added", "doctor_add_positions")
        drifted = self._database.rows("doctor_drifted")
        with_batches = sorted({batch.scope_key for batch in batches.miscounts(self._database)})
        keys = self._database.rows("doctor_keys")
        self._recount([*(row[0] for row in (*drifted, *keys)), *with_batches])
        self._replace_orphans([scope for scope, is_orphan in drifted if is_orphan])
        self._recount_batches(with_batches)
        self._change("notes_dropped", "doctor_drop_notes")
        for scope, key, _, holders in keys:
            handovers.note(self._database, scope, [key])
            self._changes.append(Change(what="key_passed", name=scope, before=holders, after=1))
        # A write that bypassed the counts bypassed the wake-up too, also for runs that are not due yet.
        self._nudge([change.name for change in self._changes if change.what not in _UNSCOPED_CHANGES])
        if can_claim:
            lost = sorted(scope for (scope,) in self._database.rows("doctor_lost"))
            self._nudge(lost)
            self._changes += (Change(what="woken", name=scope) for scope in lost)
        return self._changes

    def _nudge(self, scopes: list[str]) -> None:
        self._database.execute("doctor_nudge", {"scopes": sorted(set(scopes))})

    def _move_identities(self) -> None:
        database = self._database
        for identity in identities_behind(database):
            # Lock out writers: one that draws a number meanwhile could make setval move the sequence back.
            table = database.connection.ops.quote_name(identity.table)
            database.raw(f"LOCK TABLE {table} IN SHARE ROW EXCLUSIVE MODE")
        for table, _, sequence, last, highest in identities_behind(database):
            database.execute("doctor_set_identity", {"sequence": sequence, "highest": highest})
            self._changes.append(Change(what="identity_moved", name=table, before=last, after=highest))

    def _replace_orphans(self, orphans: list[str]) -> None:
        # A ring position without a partition makes every insert of that partition fail, so it must go now.
        self._change("position_dropped", "doctor_drop_orphans", scopes=orphans)
        self._change("partition_added", "doctor_add_partitions", scopes=orphans)
        self._recount(orphans)

    def _recount(self, scopes: list[str]) -> None:
        # A single statement that locked and counted would count in the snapshot from before its wait.
        self._database.execute("doctor_lock_counts", {"scopes": scopes})
        self._change("count_changed", "doctor_recount", scopes=scopes)

    def _recount_batches(self, scopes: list[str]) -> None:
        for batch in batches.miscounts(self._database, scopes):
            batches.correct(self._database, batch)
            before, after = batch.stored[0], batch.counted[0]
            self._changes.append(
                Change(what="batch_recounted", name=str(batch.batch_id), before=before, after=after)
            )

    def _change(self, what: str, statement: str, **params: Any) -> None:
        """Run a statement that returns a scope, a value before and a value after for each change."""
        rows = sorted(self._database.rows(statement, params or None), key=itemgetter(0))
        self._changes += (Change(what=what, name=scope, before=old, after=new) for scope, old, new in rows)
