"""Hands a tenant's rows to the target in shipments, each exactly once.

A shipment takes three commits. The source freezes its runs and notes the shipment on the partition. The
target inserts them, together with a receipt. The source deletes them. A tenant has one open shipment at a
time. It is stored under the key "batch".

The runs of batches have shipments of their own, which list them as "members" instead of "runs".
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple
from uuid import UUID, uuid4

from django.db import IntegrityError
from django.db.models import Q, QuerySet

from tenantfair.db import Database, plans, wakeups
from tenantfair.models import PeriodicTask, Run
from tenantfair.moving import batches, rows
from tenantfair.moving.route import Route, end_leases, state_of, transaction_on
from tenantfair.runs.enqueuing import unique_keys
from tenantfair.runs.reading import pages
from tenantfair.runs.states import IS_FINISHED, IS_UNCLAIMED, UNFINISHED, ids_in_states

SHIPMENT_SIZE: Final = 200
_COMPARED_IDS: Final = 2_000


class Counts(NamedTuple):
    """The rows that were moved, and those that had to stay."""

    runs: int = 0
    periodic_tasks: int = 0
    key_taken: int = 0
    protected: int = 0


def send_runs(route: Route, may_leave: Q) -> Iterator[Counts]:
    """Finish the open shipment, then move the runs that may leave, oldest first. Yields after each one."""
    yield finish_shipment(route)
    for chosen in rows.chunks(route.unfinished_ids(may_leave, ~batches.IN_A_BATCH), SHIPMENT_SIZE):
        taken = with_taken_keys(route, chosen)
        yield Counts(key_taken=len(taken))
        if free := [pk for pk in chosen if pk not in taken]:
            yield from _send(route, free, [], may_leave)
    stuck: set[UUID] = set()
    yield from finish_batches(route, may_leave, stuck)
    for some in rows.chunks(batches.with_unfinished_runs(route), SHIPMENT_SIZE):
        yield Counts(**batches.begin(route, some, may_leave)._asdict())
        yield from finish_batches(route, may_leave, stuck)


def finish_batches(route: Route, may_leave: Q, stuck: set[UUID]) -> Iterator[Counts]:
    """Move the remaining runs of the batches that are being handed over. Yields after each shipment.

    It leaves out the batches in `stuck`, and adds those to it of which a run has had to stay.
    """
    while (members := _freeze_members(route, may_leave, stuck)) is not None:
        yield finish_shipment(route)
        stuck |= _batches_of(route, members)


def send_periodic_tasks(route: Route) -> Iterator[Counts]:
    """Move the tenant's periodic tasks. Yields after each shipment."""
    for chosen in rows.chunks(sorted(route.periodic_tasks().values_list("pk", flat=True)), rows.WHOLE_ROWS):
        yield from _send(route, [], chosen, Q())


def drop_repeats(route: Route) -> None:
    """Delete the runs on the held target whose ids have been used on the source.

    An enqueue looks on both databases, but does not see a transaction that is still open on the other.
    """
    waiting = Run.objects.using(route.target).filter(scope_key=route.tenant)
    finished = Run.objects.using(route.source).filter(IS_FINISHED, scope_key=route.tenant, moving_to=None)
    for chosen in rows.chunks(ids_in_states(waiting, UNFINISHED), _COMPARED_IDS):
        ids = dict(Run.objects.using(route.target).filter(plans.pk_in(chosen)).values_list("run_id", "pk"))
        if repeats := [
            ids[each] for each in finished.filter(run_id__in=ids).values_list("run_id", flat=True)
        ]:
            with transaction_on(route.target):
                if route.lock(route.target).moving_from == route.source:
                    locked = rows.lock(waiting.filter(plans.pk_in(repeats), IS_UNCLAIMED, finished_at=None))
                    kept = rows.referenced(route.target_database, Run, locked)
                    rows.delete_silently(waiting.filter(plans.pk_in(pk for pk in locked if pk not in kept)))


def with_taken_keys(route: Route, ids: Sequence[int]) -> set[int]:
    """Return those of the source's runs whose unique key another unfinished run has on the target."""
    keyed = _runs(route, ids).filter(unique_key__isnull=False)
    found = keyed.values_list("pk", "run_id", *unique_keys.Key._fields)
    wanted = {unique_keys.Key(*key): (pk, run_id) for pk, run_id, *key in found}
    on_target = unique_keys.find_runs(route.target_database, list(wanted))
    return {wanted[key][0] for key, run in on_target.items() if run.run_id != wanted[key][1]}


def finish_shipment(route: Route) -> Counts:
    """Deliver the open shipment, if there is one, and delete it on the source."""
    if _open_shipment(route) is None:
        return Counts()
    receipt = _deliver(route)
    return Counts() if receipt is None else _delete(route, receipt)


def _send(
    route: Route, run_ids: Sequence[int], periodic_ids: Sequence[int], may_leave: Q
) -> Iterator[Counts]:
    while (protected := _freeze(route, run_ids, periodic_ids, may_leave)) is None:
        yield finish_shipment(route)  # another process has opened it
    yield finish_shipment(route)._replace(protected=protected)


def _freeze(route: Route, run_ids: Sequence[int], periodic_ids: Sequence[int], may_leave: Q) -> int | None:
    """Open a shipment and return how many rows foreign keys keep out of it; None if one is open already."""
    with transaction_on(route.source):
        source = route.lock(route.source)
        route.require_left(source)
        if "batch" in state_of(source):
            return None
        # A locked run is waited for, not skipped, so that no later run overtakes it.
        locked = rows.lock(_runs(route, run_ids).filter(may_leave, finished_at__isnull=True))
        kept_runs = rows.referenced(route.source_database, Run, locked)
        leaving = [pk for pk in locked if pk not in kept_runs]
        _freeze_runs(route, leaving)

        # Periodic tasks travel inside the shipment, so that no tick fires on both sides.
        locked = rows.lock(route.periodic_tasks().filter(pk__in=periodic_ids))
        kept_tasks = rows.referenced(route.source_database, PeriodicTask, locked)
        tasks = route.periodic_tasks().filter(pk__in=[pk for pk in locked if pk not in kept_tasks])
        if exported := rows.export(tasks):
            rows.delete_silently(tasks)
        if leaving or exported:
            route.store(source, batch={"id": uuid4().hex, "runs": leaving, "periodic_tasks": exported})
    return len(kept_runs) + len(kept_tasks)


def _freeze_members(route: Route, may_leave: Q, stuck: set[UUID]) -> list[int] | None:
    """Open a shipment with the next runs of the batches that are leaving, unless one is open.

    Returns its runs, or else those whose leases prevent it. Returns None if no batch is left.
    """
    if stuck.issuperset(batches.leaving(route.partition(route.source).first())):
        return None
    with transaction_on(route.source):
        source = route.lock(route.source)
        route.require_left(source)
        if "batch" in state_of(source):
            return []
        if not (ids := [each for each in batches.leaving(source) if each not in stuck]):
            return None
        in_order = batches.runs_of(route, ids).order_by("batch_id", "pk")
        with plans.index_scans_only(route.source), plans.without_sorts(route.source):
            page = batches.with_batch_ids(in_order[: SHIPMENT_SIZE + 1])
        members = rows.lock(_runs(route, [pk for pk, _ in page[:SHIPMENT_SIZE]]))
        # A lease that had expired may have been renewed.
        if running := list(_runs(route, members).exclude(may_leave).values_list("pk", flat=True)):
            return running
        if tables := set(rows.referenced(route.source_database, Run, members).values()):
            raise rows.reference_error(route.source, tables)
        _freeze_runs(route, members)
        # The batches that have no run left after this shipment.
        ends = [str(each) for each in ids if len(page) <= SHIPMENT_SIZE or each < page[-1][1]]
        route.store(source, batch={"id": uuid4().hex, "members": members, "ends": ends})
    return members


def _periodic_tasks(shipment: dict[str, Any]) -> list[rows.Row]:
    # In a shipment with `on_end`, 0.11.0 has stored no list there.
    return [] if "has_on_end" in shipment else shipment.get("periodic_tasks", [])


def _freeze_runs(route: Route, ids: Sequence[int]) -> None:
    end_leases(_runs(route, ids))
    _runs(route, ids).update(moving_to=route.target)


def _deliver(route: Route) -> dict[str, Any] | None:
    """Insert the open shipment on the target, unless its receipt is there, and return the receipt."""
    with transaction_on(route.target):
        target = route.lock(route.target)
        # Read under the target's lock. A shipment that was read earlier may be closed by now, and the next
        # shipment's receipt may have replaced its receipt.
        shipment = _open_shipment(route)
        if shipment is None:
            return None
        received = state_of(target).get("received", {})
        receipt: dict[str, Any] = received.get(route.source, {})
        if receipt.get("batch") == shipment["id"]:
            return receipt
        keeps_slots = target.moving_from == route.source and state_of(target).get("keeps_slots")
        reset: rows.Row = dict.fromkeys(["moving_to"] if keeps_slots else ["moving_to", "tenant_admitted_at"])
        if "members" in shipment:
            outcome = _deliver_members(route, shipment, reset)
        else:
            _copy_runs(route, shipment["runs"], reset)
            outcome = {"refused": _missing(route, shipment["runs"])}
        rows.insert(
            route.target_database, PeriodicTask, _periodic_tasks(shipment), unless_taken="tenant, name"
        )
        receipt = {"batch": shipment["id"], **outcome}
        route.store(target, received=received | {route.source: receipt})
        wakeups.request(route.target)
    return receipt


def _deliver_members(route: Route, shipment: dict[str, Any], reset: rows.Row) -> dict[str, Any]:
    """Insert the runs of batches on the target. Returns those that it has refused, and their batches."""
    sent = batches.with_batch_ids(_runs(route, shipment["members"]).order_by("pk"))
    ends = list(map(UUID, shipment["ends"]))
    ids = {*ends, *(batch_id for _, batch_id in sent)}
    batches.receive(route, ids)
    foreign = batches.of_other_tenants(route, ids)
    _copy_runs(route, [pk for pk, batch_id in sent if batch_id not in foreign], reset)
    batches.cancel_arrivals(route, ids, _runs(route, shipment["members"]))
    refused = _missing(route, shipment["members"])
    stuck = _batches_of(route, refused)
    batches.complete(route, set(ends) - stuck)
    return {"refused": refused, "stuck": sorted(map(str, stuck))}


def _copy_runs(route: Route, ids: Sequence[int], reset: rows.Row) -> None:
    for chosen in rows.chunks(ids, rows.WHOLE_ROWS):
        for page in pages.by_size(_runs(route, chosen).order_by("pk").values_list("pk", pages.STORED_BYTES)):
            _insert_runs(route.target_database, [row | reset for row in rows.export(_runs(route, page))])


def _missing(route: Route, ids: Sequence[int]) -> list[int]:
    """Return those of the source's runs that the tenant does not have on the target."""
    sent = dict(_runs(route, ids).values_list("run_id", "pk"))
    copies = Run.objects.using(route.target).filter(run_id__in=sent).values_list("run_id", "scope_key")
    arrived = {run_id for run_id, scope_key in copies if scope_key == route.tenant}
    return [pk for run_id, pk in sent.items() if run_id not in arrived]


def _delete(route: Route, receipt: dict[str, Any]) -> Counts:
    """Close the shipment on the source: delete the runs that have arrived, and unfreeze the others."""
    with transaction_on(route.source):
        source = route.lock(route.source)
        state = state_of(source)
        shipment, refused = state.get("batch"), receipt["refused"]
        if shipment is None or shipment["id"] != receipt["batch"]:
            return Counts()
        sent = shipment["members" if "members" in shipment else "runs"]
        arrived = rows.lock(_runs(route, [pk for pk in sent if pk not in refused]))
        if tables := set(rows.referenced(route.source_database, Run, arrived).values()):
            raise rows.reference_error(route.source, tables)
        rows.delete_silently(_runs(route, arrived))
        _runs(route, refused).update(moving_to=None)
        if whole := [UUID(each) for each in shipment.get("ends", ()) if each not in receipt["stuck"]]:
            batches.forget(route, source, whole)
        route.store(source, batch=None, sent=state["sent"] + len(arrived) if "sent" in state else None)
    return Counts(runs=len(arrived), periodic_tasks=len(_periodic_tasks(shipment)), key_taken=len(refused))


def _open_shipment(route: Route) -> dict[str, Any] | None:
    return state_of(route.partition(route.source).filter(moved_to=route.target).first()).get("batch")


def _runs(route: Route, ids: Sequence[int]) -> QuerySet[Run]:
    runs = Run.objects.using(route.source)
    return runs.filter(plans.pk_in(ids)) if ids else runs.none()


def _batches_of(route: Route, ids: Sequence[int]) -> set[UUID]:
    """Return the batches of those of the runs that are on the source."""
    return {batch_id for _, batch_id in batches.with_batch_ids(_runs(route, ids))}


def _insert_runs(database: Database, exported: Sequence[rows.Row]) -> None:
    """Insert exported runs in their order, except those whose id or unique key is taken."""
    try:
        with database.savepoint():
            rows.insert(database, Run, exported, unless_taken="run_id")
    except IntegrityError as error:
        if not unique_keys.is_violation(error):
            raise
        # A statement has only one conflict target. This is rare: the key was free when the shipment began.
        for row in exported if len(exported) > 1 else ():
            _insert_runs(database, [row])
