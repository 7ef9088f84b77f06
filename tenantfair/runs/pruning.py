"""Deletes old finished runs, in small committed batches."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import chain
from typing import Final, TypeAlias

from django.db import IntegrityError, transaction
from django.db.models import Func, JSONField, ProtectedError, Q, RestrictedError, Value
from django.db.models.lookups import GreaterThan, GreaterThanOrEqual, LessThan
from django.db.models.signals import post_delete

from tenantfair import databases
from tenantfair.core import values
from tenantfair.db import Database, deleting, plans
from tenantfair.models import Run
from tenantfair.models.runs import FINISHED_IN_UTC, in_utc

# When a run finished, and its primary key.
_Position: TypeAlias = tuple[datetime, int]

_STATUSES: Final = (Run.Status.COMPLETED, Run.Status.FAILED, Run.Status.CANCELLED)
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
    older_than: timedelta,
    batch_size: int = 1_000,
    dry_run: bool = False,
    using: str | None = None,
) -> PruneResult:
    """Delete the runs that finished more than `older_than` ago by the database's clock.

    Each batch is a transaction of its own, unless the caller has one open. The project's `on_delete` rules
    apply: CASCADE and SET_NULL are carried out, and a run that PROTECT, RESTRICT or a bare foreign key
    protects is skipped and counted. Locked runs are skipped and not counted. Partitions are not deleted.

    A dry run executes the same statements and rolls them back, because only the database knows every
    foreign key. It sends no deletion signals.
    """
    values.count(batch_size, what="batch_size", low=1, high=_LARGEST_BATCH)

    def prune_on(alias: str) -> list[_Pruning]:
        moment = cutoff(older_than, using=alias)
        prunings = [_Pruning(alias, status, moment, batch_size, dry_run=dry_run) for status in _STATUSES]
        for pruning in prunings:
            while not pruning.is_at_end:
                pruning.step()
        return prunings

    done = list(chain.from_iterable(databases.on_each(prune_on, using).values()))
    return PruneResult(sum(each.deleted for each in done), sum(each.protected for each in done))


class Rounds:
    """Prunes the runs of one final status again and again, as `prune()` does.

    Old runs stay if they are protected or locked. A round tries only one batch of those again, so its cost
    does not grow with their number.
    """

    def __init__(self, status: str, batch_size: int, *, using: str) -> None:
        self._using = using
        self._pruning = partial(_Pruning, using, status, batch_size=batch_size)
        # How far any round has come, and how far the runs that stayed have been tried again.
        self._reached: _Position | None = None
        self._retried: _Position | None = None

    def batches(self, older_than: timedelta) -> Iterator[int]:
        """Do one round; yield how many runs each batch has deleted."""
        moment = cutoff(older_than, using=self._using)
        pruning = self._pruning(moment, after=self._retried)
        while (deleted := pruning.step()) and not pruning.is_at_end:
            yield deleted
        self._retried = None if pruning.is_at_end else pruning.passed
        yield deleted
        pruning.passed = self._reached = max(filter(None, (self._reached, pruning.passed)), default=None)
        while not pruning.is_at_end:
            yield pruning.step()
            self._reached = pruning.passed


def cutoff(older_than: timedelta, *, using: str | None = None) -> datetime:
    """Return the time, in UTC, before which a run must have finished to be pruned now."""
    values.delay(older_than, what="older_than")
    return databases.get(using).now() - older_than


class Deletion:
    """Deletes batches of runs that meet `condition`, as the project's foreign keys allow.

    `record` gets the total deleted, inside the transaction of each batch.
    """

    def __init__(
        self,
        database: Database,
        condition: Q,
        *,
        dry_run: bool = False,
        record: Callable[[int], None] | None = None,
    ) -> None:
        self.database = database
        self.runs = Run.objects.using(database.alias)
        self.condition = condition
        self.dry_run = dry_run
        self.record = record
        self.deleted = 0
        self.protected = 0

    def delete(self, keys: Sequence[int]) -> None:
        """Delete the runs with these primary keys. A refused batch is halved to find the protected runs."""
        try:
            with transaction.atomic(using=self.database.alias):
                free = plans.without_indexes(self.runs.filter(self.condition)).filter(pk__in=keys)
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

    def _remove(self, keys: Sequence[int]) -> None:
        """Delete runs, and keep Django from loading a batch of payloads for relations and signals."""
        documents = [field.name for field in Run._meta.fields if isinstance(field, JSONField)]
        if post_delete.has_listeners(Run) and not self.dry_run:
            # A receiver may read the payloads, and a deleted row can no longer supply deferred ones.
            for start in range(0, len(keys), _WHOLE_RUNS):
                deleting.delete(self.runs.filter(pk__in=keys[start : start + _WHOLE_RUNS]))
        else:
            deleting.delete(self.runs.filter(pk__in=keys).defer(*documents), send_signals=not self.dry_run)


class _Pruning(Deletion):
    """Visits the runs of one status that finished before `moment`, once each and oldest first."""

    def __init__(
        self,
        alias: str,
        status: str,
        moment: datetime,
        batch_size: int,
        *,
        after: _Position | None = None,
        dry_run: bool = False,
    ) -> None:
        old = Q(LessThan(FINISHED_IN_UTC, _in_utc(moment)), status=status)
        super().__init__(Database(alias), old, dry_run=dry_run)
        self.batch_size = batch_size
        self.passed = after
        self.is_at_end = False

    def step(self) -> int:
        """Try the next batch, and return how many of its runs were deleted."""
        old = self.runs.filter(self.condition)
        if self.passed is not None:
            moment, pk = _in_utc(self.passed[0]), self.passed[1]
            later = Q(GreaterThan(FINISHED_IN_UTC, moment)) | Q(pk__gt=pk)
            old = old.filter(GreaterThanOrEqual(FINISHED_IN_UTC, moment), later)
        oldest = old.order_by(FINISHED_IN_UTC, "pk").values_list(FINISHED_IN_UTC, "pk")[: self.batch_size]
        # The planner has no statistics for that expression, and could sort all runs of a status instead.
        with plans.index_scans_only(self.database.alias), plans.without_sorts(self.database.alias):
            rows = list(oldest)
        self.is_at_end, before = len(rows) < self.batch_size, self.deleted
        if rows:
            self.passed = rows[-1][0].replace(tzinfo=UTC), rows[-1][1]
            self.delete([pk for _, pk in rows])
        return self.deleted - before


def _in_utc(moment: datetime) -> Func:
    return in_utc(Value(moment))
