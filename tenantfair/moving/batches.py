"""The rows of the batches that a move hands over. `transfer` ships their runs.

A batch leaves when none of its runs has a lease, and takes the finished ones along. Until the last has
arrived it has a row on both databases, each with `moving_to` set, and neither can end or start a stage. The
target's row, which also has `moving_from`, begins at zero and counts what happens there. At the end it is
given the source's counts of finished members, and only then decides what follows. A batch that has ended
arrives as such.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple
from uuid import UUID

from django.db.models import F, Q, QuerySet
from django.db.models.functions import Now

from tenantfair.db import plans
from tenantfair.models import Batch, Partition, Run
from tenantfair.moving import rows
from tenantfair.moving.route import Route, state_of, transaction_on
from tenantfair.runs.states import CANCEL

IN_A_BATCH: Final = Q(batch_id__isnull=False)
_FINISHED_COUNTS: Final = ("completed", "failed", "cancelled")


class Stayed(NamedTuple):
    """How many batches cannot leave: the target has their id, or foreign keys refer to them or their runs."""

    key_taken: int
    protected: int


def with_unfinished_runs(route: Route) -> list[UUID]:
    """Return the ids of the batches that have to leave the source. The others stay, like finished runs."""
    unfinished = route.unfinished(route.source).filter(IN_A_BATCH)
    return sorted(filter(None, unfinished.order_by().values_list("batch_id", flat=True).distinct()))


def count_arriving(route: Route) -> int:
    """Return how many batches cannot leave the source yet, because an earlier one still has runs of them."""
    if not route.source_database.value("has_batches"):
        return 0
    return Batch.objects.using(route.source).filter(scope_key=route.tenant, moving_from__isnull=False).count()


def runs_of(route: Route, ids: Collection[UUID]) -> QuerySet[Run]:
    """Return the runs that these batches have on the source, finished or not."""
    runs = Run.objects.using(route.source).filter(scope_key=route.tenant)
    return plans.without_indexes(runs).filter(batch_id__in=ids)


def with_batch_ids(runs: QuerySet[Run]) -> list[tuple[int, UUID]]:
    """Return the primary key and the batch of each of `runs` that has a batch."""
    return [(pk, batch_id) for pk, batch_id in runs.values_list("pk", "batch_id") if batch_id]


def referring_tables(route: Route, ids: Sequence[UUID]) -> dict[UUID, str]:
    """Return the batches that a foreign key keeps on the source, each with a referring table."""
    tables = rows.referenced(route.source_database, Batch, ids)
    if not (ids and rows.foreign_keys(route.source_database, Run)):
        return tables
    runs = runs_of(route, ids)
    kept = rows.referenced(route.source_database, Run, list(runs.values_list("pk", flat=True)))
    if kept:
        tables |= {batch_id: kept[pk] for pk, batch_id in with_batch_ids(runs.filter(plans.pk_in(kept)))}
    return tables


def leaving(source: Partition | None) -> list[UUID]:
    """Return the sorted ids of the batches that are being handed over."""
    return sorted(map(UUID, state_of(source).get("batches", ())))


def begin(route: Route, ids: Sequence[UUID], may_leave: Q) -> Stayed:
    """Begin to hand over those of the batches that can leave."""
    # A running member may read the results of the others, or add more.
    running = set(route.claimed().exclude(may_leave).values_list("batch_id", flat=True))
    ids = [each for each in ids if each not in running]
    protected = referring_tables(route, ids)
    with transaction_on(route.source):
        source = route.lock(route.source)
        route.require_left(source)
        # A run that was added too late has no row here, and goes by itself.
        moving_to = dict(_on(route.source, ids).values_list("pk", "moving_to"))
        under_way = {each for each, alias in moving_to.items() if alias is not None}
        taken = set(_on(route.target, moving_to.keys() - under_way).values_list("pk", flat=True))
        if free := set(ids) - protected.keys() - under_way - taken:
            _on(route.source, free).update(moving_to=route.target)
            route.store(source, batches=list(map(str, free.union(leaving(source)))))
    return Stayed(key_taken=len(taken), protected=len(protected))


def receive(route: Route, ids: Collection[UUID]) -> None:
    """Give those of the batches a row on the target that have none. Call it in the target's transaction."""
    absent = set(ids).difference(_on(route.target, ids).values_list("pk", flat=True))
    empty: rows.Row = dict.fromkeys(("unfinished", *_FINISHED_COUNTS), "0")
    empty["moving_from"] = route.source
    for chosen in rows.chunks(sorted(absent), rows.WHOLE_ROWS):
        exported = [row | empty for row in rows.export(_on(route.source, chosen))]
        rows.insert(route.target_database, Batch, exported, unless_taken="batch_id")


def of_other_tenants(route: Route, ids: Collection[UUID]) -> set[UUID]:
    """Return those of the ids that another tenant has used on the target."""
    return set(_on(route.target, ids).exclude(scope_key=route.tenant).values_list("pk", flat=True))


def cancel_arrivals(route: Route, ids: Collection[UUID], sent: QuerySet[Run]) -> None:
    """Cancel the arrived members of cancelled batches. The move may have taken them from under the cancel."""
    marked = (_on(alias, ids).exclude(cancelled_at=None) for alias in (route.source, route.target))
    if cancelled := {each for batches in marked for each in batches.values_list("pk", flat=True)}:
        run_ids = list(sent.values_list("run_id", flat=True))
        runs = Run.objects.using(route.target).filter(scope_key=route.tenant, finished_at=None)
        members = runs.filter(batch_id__in=cancelled, batch_stage__isnull=False)
        plans.without_indexes(members).filter(run_id__in=run_ids).update(**CANCEL.columns, updated_at=Now())


def complete(route: Route, ids: Collection[UUID]) -> None:
    """Let batches go on whose runs have all arrived. Call it in the target's transaction."""
    left = list(_on(route.source, ids).values("pk", "cancelled_at", "finished_at", *_FINISHED_COUNTS))
    if not left:
        return
    # This locks the tenant's count, which comes before any batch's row.
    _review(route, left[0]["pk"])
    route.target_database.execute("fold_counts")
    ended = set(_on(route.target, ids).exclude(finished_at=None).values_list("pk", flat=True))
    for batch in left:
        changes = {name: F(name) + batch[name] for name in _FINISHED_COUNTS}
        mark = {"cancelled_at": Now()} if batch["cancelled_at"] else {}
        arriving = _on(route.target, [batch["pk"]]).filter(moving_from=route.source)
        arriving.update(moving_from=None, moving_to=None, **changes, **mark)
        # A review of a batch that no retry has opened on either side would try a refused stage again.
        if not (batch["finished_at"] and batch["pk"] in ended):
            _review(route, batch["pk"])


def forget(route: Route, source: Partition, ids: Sequence[UUID]) -> None:
    """Delete the source's rows of batches that are complete on the target. The partition is locked."""
    if tables := set(rows.referenced(route.source_database, Batch, ids).values()):
        raise rows.reference_error(route.source, tables)
    rows.delete_silently(_on(route.source, ids))
    route.store(source, batches=[str(each) for each in leaving(source) if each not in ids] or None)


def _on(alias: str, ids: Collection[UUID]) -> QuerySet[Batch]:
    return Batch.objects.using(alias).filter(pk__in=ids)


def _review(route: Route, batch_id: UUID) -> None:
    route.target_database.execute("review_batch", {"batch_id": batch_id, "adds_to": None})
