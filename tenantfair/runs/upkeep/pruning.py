"""Deletes old finished runs, and the batches that have none left, in small committed steps."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final, TypeAlias
from uuid import UUID

from django.db import IntegrityError, transaction
from django.db.models import (
    Exists,
    Func,
    JSONField,
    OuterRef,
    ProtectedError,
    Q,
    QuerySet,
    RestrictedError,
    Value,
)
from django.db.models.functions import Now
from django.db.models.lookups import GreaterThan, GreaterThanOrEqual, LessThan
from django.db.models.signals import post_delete

from tenantfair import databases, frameworks
from tenantfair.core import values
from tenantfair.db import Database, deleting, plans
from tenantfair.exceptions import InvalidTenant
from tenantfair.models import Batch, Run
from tenantfair.models.runs import FINISHED_IN_UTC, in_utc
from tenantfair.runs.outcomes import UNSET, Unset
from tenantfair.runs.reading.owners import scope_of
from tenantfair.tenants import AllTenants

# When a run finished, and its primary key; for a run of a batch, when that ended, its id and the run's key.
_Position: TypeAlias = tuple[Any, ...]
# The primary key in the position after a batch's last run.
_NO_RUN: Final = 2**63 - 1

HAS_NO_RUNS: Final = ~Q(Exists(Run.objects.filter(batch_id=OuterRef("pk"))))

# Runs that can be retried come first, because they keep the others of their batch.
_STATUSES: Final = (Run.Status.FAILED, Run.Status.CANCELLED, Run.Status.COMPLETED)
_LARGEST_BATCH: Final = 10_000
# How many runs are in memory with their payloads at one time.
_WHOLE_RUNS: Final = 10


@dataclass(frozen=True, slots=True)
class PruneResult:
    """How many runs were deleted, and how many stayed because the project's rows refer to them."""

    deleted: int
    protected: int


def prune(
    *,
    older_than: timedelta | str,
    batch_size: int = 1_000,
    dry_run: bool = False,
    tenant_id: AllTenants | Unset = UNSET,
    using: str | None = None,
) -> PruneResult:
    """Delete the runs that finished more than `older_than` ago by the database's clock.

    It covers all tenants. While one is current, it raises `InvalidTenant` unless given `ALL_TENANTS`.

    The runs of a batch count as finished when it has ended, and stay while its `on_failure` run is
    unfinished. Results stay as long as a retry could read them. A batch is deleted with its last run.

    Each step is a transaction of its own, unless the caller has one open. The project's `on_delete` rules
    apply: CASCADE and SET_NULL are carried out, and a run that PROTECT, RESTRICT or a bare foreign key
    protects is skipped and counted. Locked runs are skipped and not counted. Partitions are not deleted.

    A dry run executes the same statements and rolls them back, because only the database knows every
    foreign key. It sends no deletion signals.
    """
    if scope_of(tenant_id) is not None:
        raise InvalidTenant(
            "prune() deletes the runs of all tenants and cannot keep to one; if you mean all of them, pass"
            " tenant_id=runs.ALL_TENANTS"
        )
    values.count(batch_size, what="batch_size", low=1, high=_LARGEST_BATCH)

    def prune_on(alias: str) -> PruneResult:
        moment, kinds = _start(older_than, alias)
        total = 0
        while True:
            walks = [
                kind(alias, each, moment, batch_size, dry_run=dry_run) for each in _STATUSES for kind in kinds
            ]
            for walk in walks:
                while not walk.is_at_end:
                    walk.step()
            total += sum(walk.deleted for walk in walks)
            # A failed run that is gone now may have been the reason to spare another.
            has_freed = any(walk.deleted for walk in walks if walk.status == Run.Status.FAILED)
            if dry_run or not (has_freed and any(walk.has_spared for walk in walks)):
                return PruneResult(total, sum(walk.protected for walk in walks))

    done = databases.on_each(prune_on, using).values()
    return PruneResult(sum(each.deleted for each in done), sum(each.protected for each in done))


class Rounds:
    """Prunes the runs of one final status again and again, as `prune()` does.

    Old runs stay if they are protected, locked or still needed. A round tries only one step of those again,
    so its cost does not grow with their number.
    """

    def __init__(self, status: str, batch_size: int, *, using: str) -> None:
        self._using = using
        self._status = status
        self._batch_size = batch_size
        # For each walk, how far any round has come, and how far the runs that stayed have been tried again.
        self._reached: dict[type[_Walk], _Position | None] = {}
        self._retried: dict[type[_Walk], _Position | None] = {}

    def steps(self, older_than: timedelta) -> Iterator[int]:
        """Do one round; yield how many runs each step has deleted."""
        moment, kinds = _start(older_than, self._using)
        for kind in kinds:
            walk = kind(self._using, self._status, moment, self._batch_size, after=self._retried.get(kind))
            while (deleted := walk.step()) and not walk.is_at_end:
                yield deleted
            self._retried[kind] = None if walk.is_at_end else walk.passed
            yield deleted
            furthest = max(filter(None, (self._reached.get(kind), walk.passed)), default=None)
            walk.passed = self._reached[kind] = furthest
            while not walk.is_at_end:
                yield walk.step()
                self._reached[kind] = walk.passed


def cutoff(older_than: timedelta | str, *, using: str | None = None) -> datetime:
    """Return the time, in UTC, before which a run must have finished to be pruned now."""
    age = values.delay(older_than, what="older_than")
    return databases.get(using).now() - age


class Deletion:
    """Deletes runs, or rows of `model`, that meet `condition`, as the project's foreign keys allow.

    `record` gets the total deleted, inside the transaction of each step.
    """

    def __init__(
        self,
        database: Database,
        condition: Q,
        *,
        model: type[Run | Batch] = Run,
        dry_run: bool = False,
        record: Callable[[int], None] | None = None,
    ) -> None:
        self.database = database
        self.rows: QuerySet[Any] = model.objects.using(database.alias)
        self.condition = condition
        self.dry_run = dry_run
        self.record = record
        self.deleted = 0
        self.protected = 0

    def delete(self, keys: Sequence[int | UUID]) -> None:
        """Delete the rows with these primary keys. A refused list is halved to find the protected rows."""
        try:
            with transaction.atomic(using=self.database.alias):
                free = plans.without_indexes(self.rows.filter(self.condition)).filter(pk__in=keys)
                locked = list(free.select_for_update(skip_locked=True).values_list("pk", flat=True))
                self._remove(locked)
                # Check deferred foreign keys now, while it is known which rows they concern.
                self.database.execute("check_host_constraints")
                if self.record is not None:
                    self.record(self.deleted + len(locked))
                if self.dry_run:
                    transaction.set_rollback(True, using=self.database.alias)
        except (ProtectedError, RestrictedError, IntegrityError):
            if len(keys) == 1:
                self.protected += 1
                return
            half = len(keys) // 2
            self.delete(keys[:half])
            self.delete(keys[half:])
        else:
            self.deleted += len(locked)

    def _remove(self, keys: Sequence[int | UUID]) -> None:
        """Delete rows, and keep Django from loading all their payloads for relations and signals."""
        documents = [field.name for field in self.rows.model._meta.fields if isinstance(field, JSONField)]
        if post_delete.has_listeners(self.rows.model) and not self.dry_run:
            # A receiver may read the payloads, and a deleted row can no longer supply deferred ones.
            for start in range(0, len(keys), _WHOLE_RUNS):
                deleting.delete(self.rows.filter(pk__in=keys[start : start + _WHOLE_RUNS]))
        else:
            deleting.delete(self.rows.filter(pk__in=keys).defer(*documents), send_signals=not self.dry_run)


class _Walk(Deletion, ABC):
    """Visits runs of one status that finished before `moment`, once each and oldest first."""

    def __init__(
        self,
        alias: str,
        status: str,
        moment: datetime,
        size: int,
        *,
        after: _Position | None = None,
        dry_run: bool = False,
    ) -> None:
        self.status = status
        self.moment = moment
        self.size = size
        self.passed = after
        self.is_at_end = False
        self.has_spared = False
        old = Q(LessThan(FINISHED_IN_UTC, _in_utc(moment)), status=status)
        super().__init__(Database(alias), old & self._covered(), dry_run=dry_run)

    def step(self) -> int:
        """Try the next runs, and return how many of them were deleted."""
        # The planner has no statistics for these orders, and could sort all runs of a status instead.
        with plans.index_scans_only(self.database.alias), plans.without_sorts(self.database.alias):
            rows = self._next()
        self.is_at_end, before = len(rows) < self.size, self.deleted
        if rows:
            self.passed = rows[-1][0].replace(tzinfo=UTC), *rows[-1][1:]
            self._try(rows)
        return self.deleted - before

    @abstractmethod
    def _covered(self) -> Q:
        """Return the condition that a run is one of this walk."""

    @abstractmethod
    def _next(self) -> list[_Position]:
        """Return up to `size` positions after `passed`."""

    def _try(self, rows: list[_Position]) -> None:
        keys = {row[-1] for row in rows} - {_NO_RUN}
        for name, framework in frameworks.enabled().items():
            if needed := framework.still_needed(
                self.rows.filter(pk__in=keys, task_path__startswith=f"{name}:")
            ):
                keys -= needed
                self.has_spared = True
        if keys:
            self.delete(sorted(keys))


class _SingleRuns(_Walk):
    """Visits the runs that belong to no batch. Their index has no others, so an open batch costs nothing."""

    def _covered(self) -> Q:
        return Q(batch_id__isnull=True)

    def _next(self) -> list[_Position]:
        old = self.rows.filter(self.condition)
        if self.passed is not None:
            moment, pk = _in_utc(self.passed[0]), self.passed[1]
            later = Q(GreaterThan(FINISHED_IN_UTC, moment)) | Q(pk__gt=pk)
            old = old.filter(GreaterThanOrEqual(FINISHED_IN_UTC, moment), later)
        return list(old.order_by(FINISHED_IN_UTC, "pk").values_list(FINISHED_IN_UTC, "pk")[: self.size])


class _Members(_Walk):
    """Visits the runs of the batches that ended before `moment`, and deletes a batch that has none left."""

    def _has_ended(self) -> Q:
        return Q(LessThan(FINISHED_IN_UTC, _in_utc(self.moment)), moving_to=None)

    def _covered(self) -> Q:
        # Checked again when the runs are locked, because a retry may have opened the batch.
        return Q(Exists(Batch.objects.filter(self._has_ended(), pk=OuterRef("batch_id"))))

    def _next(self) -> list[_Position]:
        finished_at, batch_id, pk = self.passed or (datetime.min.replace(tzinfo=UTC), UUID(int=0), 0)
        position = {"finished_at": finished_at, "batch_id": batch_id, "id": pk}
        params = {"status": self.status, "before": self.moment, "limit": self.size, "last": _NO_RUN}
        # A dry run has rolled back the deletion of the runs that could be retried.
        params["waits_for_retries"] = self.status != Run.Status.FAILED and not self.dry_run
        return self.database.rows("prunable_members", position | params)

    def _try(self, rows: list[_Position]) -> None:
        super()._try(rows)
        passed = {batch_id for _, batch_id, _ in rows}
        if not self.is_at_end and rows[-1][-1] != _NO_RUN:
            passed.remove(rows[-1][1])  # the next step goes on with it
        if self.dry_run or not passed:
            return
        is_over = self._has_ended() & HAS_NO_RUNS
        if self.status != Run.Status.COMPLETED:
            # A batch that never had a member is kept as long as completed runs.
            is_over &= ~Q(completed=0, failed=0, cancelled=0)
        with plans.index_scans_only(self.database.alias):
            Deletion(self.database, is_over, model=Batch).delete(list(passed))
            if self.status == Run.Status.FAILED:
                self._cancel_refused(passed)

    def _cancel_refused(self, batch_ids: set[UUID]) -> None:
        """End the time in which a refused stage can be retried. It has no failed run to delete instead."""
        batches = Batch.objects.using(self.database.alias)
        refused = batches.filter(self._has_ended(), stage_error__isnull=False, cancelled_at=None)
        free = (
            plans.without_indexes(refused)
            .filter(pk__in=batch_ids)
            .select_for_update(skip_locked=True, no_key=True)
        )
        batches.filter(pk__in=list(free.values_list("pk", flat=True))).update(cancelled_at=Now())


def _start(older_than: timedelta | str, alias: str) -> tuple[datetime, list[type[_Walk]]]:
    """Return the cut-off and the walks that the database needs, from one statement."""
    age = values.delay(older_than, what="older_than")
    now, has_batches = Database(alias).one("prune_start")
    return now.replace(tzinfo=UTC) - age, [_SingleRuns, _Members] if has_batches else [_SingleRuns]


def _in_utc(moment: datetime) -> Func:
    return in_utc(Value(moment))
