"""Deletes old finished runs, in small committed batches."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final, cast

from django.db import IntegrityError, transaction
from django.db.models import (
    DateTimeField,
    Func,
    JSONField,
    Model,
    ProtectedError,
    Q,
    QuerySet,
    RestrictedError,
)
from django.db.models.deletion import Collector
from django.db.models.signals import post_delete

from tenantfair import databases
from tenantfair.core import values
from tenantfair.db import Database
from tenantfair.models import Run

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

    def prune_on(alias: str) -> _Pruning:
        pruning = _Pruning(alias, older_than, batch_size, dry_run=dry_run)
        while pruning.step():
            pass
        return pruning

    done = databases.on_each(prune_on, using).values()
    return PruneResult(sum(each.deleted for each in done), sum(each.protected for each in done))


def prune_in_batches(status: str, older_than: timedelta, batch_size: int, *, using: str) -> Iterator[int]:
    """Prune the runs of one final status as `prune()` does; yield how many each batch has deleted."""
    pruning = _Pruning(using, older_than, batch_size, status=status)
    while pruning.step():
        yield pruning.deleted
        pruning.deleted = 0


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
                free = self.runs.filter(self.condition, pk__in=keys)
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
        if self.dry_run:
            trial = _Trial(using=self.database.alias)
            trial.collect(self.runs.filter(pk__in=keys).defer(*documents))
            trial.delete_without_signals()
        elif post_delete.has_listeners(Run):
            # A receiver may read the payloads, and a deleted row can no longer supply deferred ones.
            for start in range(0, len(keys), _WHOLE_RUNS):
                self.runs.filter(pk__in=keys[start : start + _WHOLE_RUNS]).delete()
        else:
            self.runs.filter(pk__in=keys).defer(*documents).delete()


class _Pruning(Deletion):
    """Visits each old run once, in the order in which they finished."""

    def __init__(
        self, alias: str, older_than: timedelta, batch_size: int, *, dry_run: bool = False, status: str = ""
    ) -> None:
        old = Q(finished_at__lt=cutoff(older_than, using=alias)) & (Q(status=status) if status else Q())
        super().__init__(Database(alias), old, dry_run=dry_run)
        self.batch_size = batch_size
        self._passed: tuple[datetime, int] | None = None

    def step(self) -> bool:
        """Delete the next batch. Return False if there is none."""
        old = self.runs.filter(self.condition)
        if self._passed is not None:
            moment, pk = self._passed
            later = Q(finished_at__gt=moment) | Q(finished_at=moment, pk__gt=pk)
            # The redundant lower bound lets PostgreSQL use the index.
            old = old.filter(later, finished_at__gte=moment)
        page = old.order_by("finished_at", "pk").values_list(_InUtc("finished_at"), "pk")
        rows = list(page[: self.batch_size])
        if not rows:
            return False
        moment, pk = rows[-1]
        self._passed = moment.replace(tzinfo=UTC), pk
        self.delete([pk for _, pk in rows])
        return True


class _InUtc(Func):
    """A time in UTC. Without USE_TZ, a local time is ambiguous while the clocks are put back."""

    template = "%(expressions)s AT TIME ZONE 'UTC'"
    output_field = DateTimeField()


class _Trial(Collector):
    """A deletion for a dry run, which is rolled back and so must send no signals."""

    def delete_without_signals(self) -> None:
        """Delete and update what was collected, in the order of `delete()`, and send no signals."""
        self.sort()
        for rows in self.fast_deletes:
            rows._raw_delete(using=self.using)
        for (field, value), batches in self.field_updates.items():
            for batch in batches:
                instances = cast("Iterable[Model]", batch)
                rows = batch if isinstance(batch, QuerySet) else self._rows(field.model, instances)
                rows.update(**{field.name: value})
        for model, collected in self.data.items():
            self._rows(model, collected)._raw_delete(using=self.using)

    def _rows(self, model: type[Model], instances: Iterable[Model]) -> QuerySet[Model]:
        return model._base_manager.using(self.using).filter(pk__in=[one.pk for one in instances])
