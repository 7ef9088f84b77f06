"""Removes a tenant: stops its starts, cancels its runs, waits for running work, and deletes what is left.

All progress is stored in the database, so calling again resumes a call that stopped at any point.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from datetime import timedelta
from itertools import count
from typing import Any, Final

from django.db import IntegrityError, OperationalError
from django.db.models import Exists, F, OuterRef, Q, QuerySet
from django.db.models.functions import Coalesce, Now

from tenantfair import audit, databases, policy
from tenantfair.core import values
from tenantfair.db import Database, deleting, plans
from tenantfair.exceptions import InactiveEngine, InvalidOption, NotInitialized, TenantMoved, WaitRefused
from tenantfair.models import AuditEntry, Batch, Partition, PeriodicTask, Run
from tenantfair.models.runs import expired_before
from tenantfair.policy import placement
from tenantfair.policy.options import CAP, CONFIGURABLE
from tenantfair.policy.tenants import leave_group
from tenantfair.runs.actions import bulk, selection
from tenantfair.runs.attempts.progress import current_meter
from tenantfair.runs.batches import marking
from tenantfair.runs.states import CANCEL, IS_CLAIMED, IS_FINISHED, UNFINISHED, in_states
from tenantfair.runs.successors import places
from tenantfair.runs.upkeep.pruning import HAS_NO_RUNS, Deletion
from tenantfair.tenants import TenantKey, Tenantless

_POLL_SECONDS: Final = 0.25
# The audit entry has these limits of the tenant as `before`, and these counts as `after`.
_LIMITS: Final = [option.column for option in (CAP, *CONFIGURABLE)]
_RECORDED: Final = ("cancelled", "deleted", "periodic_tasks", "removed")
_COUNTS: Final = ("cancelled", "deleted", "periodic_tasks", "running", "protected")
_CANCEL_WITHOUT_ON_END: Final = replace(CANCEL, columns={**CANCEL.columns, "on_end": None})


@dataclass(frozen=True, kw_only=True, slots=True)
class RemovalResult:
    """What one call did. Unless `removed` is true, the tenant is still there, paused, and its
    periodic tasks are disabled.

    `running` counts the runs that are still in progress, also cancelled ones whose tasks have not stopped
    yet. `protected` counts the rows that the project's foreign keys keep.

    A dry run counts what it would cancel and delete. `remains_on` names a database that the call does
    not cover and that has the tenant: `removed` is then about the given database only.
    """

    removed: bool = False
    cancelled: int = 0
    deleted: int = 0
    periodic_tasks: int = 0
    running: int = 0
    protected: int = 0
    remains_on: str | None = None


def remove_tenant(
    tenant_id: TenantKey | Tenantless,
    *,
    timeout: timedelta | float | str = 60,
    dry_run: bool = False,
    progress: Callable[[RemovalResult], object] | None = None,
    actor: str | None = None,
    using: str | None = None,
) -> RemovalResult:
    """Pause a tenant, cancel its runs that are not running, and delete all it has once the others have ended.

    It waits up to `timeout` (a timedelta or seconds) for running work, and not at all inside the caller's
    transaction. Call it again if the result is not `removed`. Raises `InvalidOption` for a parent with
    members, and `WaitRefused` in a task of that tenant, before it changes anything. It is removed from every
    database, or with `using` from that one and from those that it has left for that one.
    """
    deadline = time.monotonic() + values.seconds(timeout, what="timeout")
    with audit.acting_as_given(actor):
        removal = _Everywhere(tenant_id, using, values.callback(progress, what="progress"))
        if dry_run:
            return removal.rehearse()
        while True:
            result = removal.advance(limit=None)
            left = deadline - time.monotonic()
            if result.removed or result.protected or left <= 0 or removal.is_in_transaction():
                return result
            time.sleep(min(left, _POLL_SECONDS))


def removal_step(
    tenant_id: TenantKey | Tenantless, *, limit: int = 5_000, using: str | None = None
) -> RemovalResult:
    """Do what `remove_tenant()` can without waiting, cancelling and deleting at most `limit` runs each."""
    return _Everywhere(tenant_id, using, None).advance(limit)


def has_work(scope_key: str, alias: str) -> bool:
    """Return whether a database has runs, finished or not, or periodic tasks of a tenant."""
    runs = Run.objects.using(alias).filter(scope_key=scope_key)
    periodic = PeriodicTask.objects.using(alias).filter(tenant=scope_key)
    # Each condition has its own indexes.
    return any(
        rows.exists() for rows in (runs.filter(IS_FINISHED), runs.filter(in_states(UNFINISHED)), periodic)
    )


class _Everywhere:
    """One call's work on one tenant: on its database, and on the others that have rows of it."""

    def __init__(
        self, tenant_id: object, using: str | None, progress: Callable[[RemovalResult], object] | None
    ) -> None:
        scope_key = selection.scope_key_of(tenant_id)
        first = databases.of_tenant(scope_key, using).alias
        records = placement.Records([scope_key])
        aliases = _left_for(scope_key, first, records) if using else _with_rows(scope_key, first, records)
        self.remains_on = _remaining(scope_key, aliases, records)
        self.aliases = aliases
        self.progress = progress
        # A partition is deleted after those that it links to, so that a resumed call still finds them.
        self.parts = [_Removal(scope_key, Database(alias), aliases, self._report) for alias in aliases[::-1]]

    def is_in_transaction(self) -> bool:
        """Return whether the caller has a transaction open on one of the databases."""
        return any(part.database.in_transaction for part in self.parts)

    def rehearse(self) -> RemovalResult:
        """Count what would be cancelled, waited for and deleted."""
        return self._total([part.rehearse() for part in self.parts])

    def advance(self, limit: int | None) -> RemovalResult:
        """Go as far as is possible without waiting. No hold or pause ends while a database has runs."""
        self._refuse_own_task()
        # Half of a batch would stay on the target for ever. Workers finish the handover.
        if {part.hands_batches_to() for part in self.parts} - {None, *self.aliases}:
            return self._total([part.result for part in self.parts])
        if len(self.parts) > 1:
            for part in self.parts:
                part.advance(limit, only_runs=True)
        if len(self.parts) == 1 or not any(part.has_runs() for part in self.parts):
            for part in self.parts:
                if not part.advance(limit).removed:
                    break
        return self._total([part.result for part in self.parts])

    def _refuse_own_task(self) -> None:
        meter = current_meter()
        if meter and any(part.running.filter(claim_token=meter.claim_token).exists() for part in self.parts):
            raise WaitRefused(
                "a task cannot remove its own tenant, because the removal waits for that tenant's runs;"
                " enqueue it with .using(tenant=runs.TENANTLESS), and pass the tenant as an argument"
            )

    def _report(self) -> None:
        if self.progress is not None:
            self.progress(self._total([part.result for part in self.parts]))

    def _total(self, results: list[RemovalResult]) -> RemovalResult:
        sums = {name: sum(getattr(each, name) for each in results) for name in _COUNTS}
        return RemovalResult(
            removed=all(each.removed for each in results), remains_on=self.remains_on, **sums
        )


def _with_rows(scope_key: str, mapped: str, records: placement.Records) -> list[str]:
    """Return the databases that have rows of a tenant. A backend's own is another domain, and is left out."""
    aliases = records.linked(scope_key, mapped)
    bound = databases.backends_aliases().values()
    # A periodic task on another database would create the tenant again at its next tick.
    periodic = PeriodicTask.objects.filter(tenant=scope_key)
    return aliases + [
        alias
        for alias in databases.aliases()
        if alias not in aliases
        and (
            periodic.using(alias).exists()
            or (scope_key and alias not in bound and records.on(alias, scope_key))
        )
    ]


def _left_for(scope_key: str, alias: str, records: placement.Records) -> list[str]:
    """Return `alias` and the databases that forward the tenant's runs to it, each after its target."""
    aliases = [alias]
    for here in aliases if placement.can_move(scope_key, alias) else ():
        record = records.on(here, scope_key)
        for other in databases.aliases():
            # Those that have sent the tenant here must answer, unless it has gone back there.
            is_needed = record and other in record.received and other != record.moved_to
            theirs = (records.on if is_needed else records.ask)(other, scope_key)
            if theirs and theirs.moved_to == here and other not in aliases:
                aliases.append(other)
    return aliases


def _remaining(scope_key: str, covered: list[str], records: placement.Records) -> str | None:
    """Return a database outside `covered` that the tenant is on."""
    if not placement.can_move(scope_key, covered[0]):
        return None
    others = [alias for alias in databases.aliases() if alias not in covered]
    if (home := records.home(scope_key, covered[0])) in others and home in records.silent:
        return home
    return next((each for each in others if (row := records.ask(each, scope_key)) and not row.moved_to), None)


class _Removal:
    """One call's work on one tenant and one database, and its audit entry. The call covers `aliases`."""

    def __init__(
        self, scope_key: str, database: Database, aliases: list[str], progress: Callable[[], None]
    ) -> None:
        self.scope_key = scope_key
        self.database = database
        self.aliases = aliases
        self.progress = progress
        self.result = RemovalResult()
        self.partition = Partition.objects.using(database.alias).filter(scope_key=self.scope_key)
        self.periodic = PeriodicTask.objects.using(database.alias).filter(tenant=self.scope_key)
        runs = Run.objects.using(database.alias).filter(scope_key=self.scope_key)
        self.finished = runs.filter(IS_FINISHED)
        self.unfinished = runs.filter(in_states(UNFINISHED))
        is_running = IS_CLAIMED & Q(claimed_at__gte=expired_before())
        self.running = runs.filter(is_running)
        self.idle = self.unfinished.exclude(is_running)
        self._refuse_parent()
        self._limits = self.partition.values(*_LIMITS).first() or {}
        self._entry: AuditEntry | None = None

    def rehearse(self) -> RemovalResult:
        """Count what would be cancelled, waited for and deleted."""
        idle, running = self.idle.count(), self.running.count()
        return RemovalResult(
            removed=not self._exists(),
            cancelled=idle,
            deleted=idle + running + self.finished.count(),
            periodic_tasks=self.periodic.count(),
            running=running + self._count_cancelled_tasks(),
        )

    def advance(self, limit: int | None, *, only_runs: bool = False) -> RemovalResult:
        """Go as far as is possible without waiting for running work or for a lock."""
        if not self._exists():
            self.result = replace(self.result, removed=True, running=0)
            return self.result
        try:
            self._stop_starts()
            # Or cancelling the last member would insert what follows it.
            if marking.mark_cancelled(self.database, self.scope_key) is None:
                return self.result
            self._cancel(limit)
            # In this order, so that a run which is cancelled meanwhile is not missed.
            self._report(running=self.running.count() + self._count_cancelled_tasks())
            if not self.result.running:
                self._delete_runs(limit)
                self._delete_batches(limit)
                if not (only_runs or self.has_runs()):
                    self._delete_tenant()
        except OperationalError as error:
            if not self.database.is_contention(error):
                raise
        return self.result

    def _count_cancelled_tasks(self) -> int:
        """Count the cancelled runs whose tasks may still execute. A task does not wait for itself."""
        found, meter = places.of_tenant(self.database, self.scope_key), current_meter()
        return len(found.keys() - {meter and meter.run_id})

    def _exists(self) -> bool:
        return self.partition.exists() or self.periodic.exists() or self.has_runs()

    def has_runs(self) -> bool:
        """Return whether the tenant has any run or batch on this database."""
        return self.finished.exists() or self.unfinished.exists() or self._batches().exists()

    def hands_batches_to(self) -> str | None:
        """Return the database to which a move is handing over batches, if it is."""
        return self.partition.filter(move_state__has_key="batches").values_list("moved_to", flat=True).first()

    def _batches(self) -> QuerySet[Batch]:
        batches = Batch.objects.using(self.database.alias).filter(scope_key=self.scope_key)
        return batches if self.database.value("has_batches") else batches.none()

    def _refuse_parent(self) -> None:
        # Its pause would stop the members, and its removal would lift the limits that they share.
        if self.partition.filter(group_key=self.scope_key).exists():
            message = f"{self.scope_key!r} has members; remove them or give them another parent first"
            raise InvalidOption("parent", message)

    def _stop_starts(self) -> None:
        with self.database.short_transaction():
            self._drop_handover()
            # Each tick would add a run, and so put the end off.
            self.periodic.filter(enabled=True).update(enabled=False)
            self.partition.exclude(paused_until=None).update(paused_until=None)
            # A move's hold may end before the removal does.
            self.partition.filter(moving_from__isnull=False, own_pause=False).update(paused=True)
            if not self.partition.filter(paused=True).exists():
                # The legacy engine has no pause, and without a default cap nothing starts.
                with suppress(InactiveEngine, NotInitialized, TenantMoved):
                    policy.pause(self.scope_key or None, using=self.database.alias)

    def _drop_handover(self) -> None:
        """Give up the runs and batches that a move is handing over, so that they can be cancelled.

        Batches that are on their way to a database outside the removal are left to arrive.
        """
        partition = self.partition.filter(
            Q(moved_to__in=self.aliases) | Q(moved_to=None) | ~Q(move_state__has_key="batches"),
            move_state__has_any_keys=["batch", "batches"],
        )
        if state := partition.select_for_update(no_key=True).values_list("move_state", flat=True).first():
            state.pop("batches", None)
            shipment = state.pop("batch", {})
            frozen = plans.pk_in(shipment.get("runs") or shipment.get("members", ()))
            Run.objects.using(self.database.alias).filter(frozen).update(moving_to=None)
            partition.update(move_state=state)
        halves = self._batches().filter(moving_to__in=self.aliases)
        halves.update(moving_to=None, moving_from=None, cancelled_at=Coalesce("cancelled_at", Now()))

    def _delete_batches(self, limit: int | None) -> None:
        ids = list(self._batches().values_list("pk", flat=True)[:limit])
        deletion = Deletion(self.database, Q(moving_to=None) & HAS_NO_RUNS, model=Batch)
        for start in range(0, len(ids), bulk.BATCH_SIZE):
            deletion.delete(ids[start : start + bulk.BATCH_SIZE])
        if deletion.protected:
            self._report(protected=max(self.result.protected, deletion.protected))

    def _cancel(self, limit: int | None) -> None:
        earlier = self.result.cancelled
        bulk.change_all(
            _CANCEL_WITHOUT_ON_END,
            self.idle,
            limit=limit,
            record=lambda done, _: self._record(replace(self.result, cancelled=earlier + done.changed)),
            progress=lambda done: self._report(cancelled=earlier + done.changed),
        )

    def _delete_runs(self, limit: int | None) -> None:
        earlier = self.result.deleted
        # A handover can begin at any time.
        is_moving = Exists(self._batches().filter(pk=OuterRef("batch_id"), moving_to__isnull=False))
        deletion = Deletion(
            self.database,
            Q(~is_moving, IS_FINISHED, scope_key=self.scope_key),
            record=lambda deleted: self._record(replace(self.result, deleted=earlier + deleted)),
        )
        last, size = 0, bulk.BATCH_SIZE
        for start in count(0, size) if limit is None else range(0, limit, size):
            page = self.finished.filter(pk__gt=last).order_by("pk").values_list("pk", flat=True)
            ids = list(page[: size if limit is None else min(size, limit - start)])
            if not ids:
                break
            last = ids[-1]
            deletion.delete(ids)
            self._report(deleted=earlier + deletion.deleted, protected=deletion.protected)

    def _delete_tenant(self) -> None:
        """Delete the periodic tasks and the partition in one transaction, unless a run has arrived."""
        try:
            with self.database.short_transaction():
                # The caller's transaction may have changes that are not in the tenant's count yet.
                self.database.execute("fold_counts")
                periodic_tasks = self.periodic.count()
                deleting.delete(self.periodic)
                if self.partition.exists():
                    leave_group(self.scope_key, using=self.database.alias)
                    self._refuse_parent()
                    # This write nudges the tenant, so the next claim deletes its nudges and alarms.
                    self.partition.update(paused=F("paused"))
                    deleting.delete(self.partition)
                result = replace(self.result, removed=True, periodic_tasks=periodic_tasks)
                self._record(result)
        except IntegrityError:
            # A trigger refuses while the tenant has an unfinished run. Otherwise it is a foreign key.
            result = replace(self.result, protected=0 if self.has_runs() else 1)
        self._report(**asdict(result))

    def _report(self, **counts: Any) -> None:
        self.result = replace(self.result, **counts)
        self.progress()

    def _record(self, result: RemovalResult) -> None:
        """Write the audit entry. A call that changes nothing has none, and a rollback may have undone it."""
        if not (result.removed or result.cancelled or result.deleted):
            return
        alias = self.database.alias
        counts = {name: getattr(result, name) for name in _RECORDED}
        entries = AuditEntry.objects.using(alias)
        if self._entry is None or not entries.filter(pk=self._entry.pk).update(after=counts):
            limits = {name: value for name, value in self._limits.items() if value is not None}
            self._entry = audit.record(
                "remove_tenant", using=alias, scope_key=self.scope_key, before=limits, after=counts
            )
