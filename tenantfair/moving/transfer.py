"""Hands a tenant's rows to the target in shipments, each exactly once.

A shipment takes three commits. The source freezes its runs and notes the shipment on the partition. The
target inserts them, together with a receipt. The source deletes them. A tenant has one open shipment at a
time. It is stored under the key "batch", which workers of 0.2.0 read and write too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple
from uuid import uuid4

from django.db import IntegrityError
from django.db.models import F, Model, Q, QuerySet, TextField
from django.db.models.functions import Cast

from tenantfair.db import Database, plans, sqlstates, wakeups
from tenantfair.exceptions import MoveRefused
from tenantfair.models import PeriodicTask, Run
from tenantfair.moving.route import Route, state_of, transaction_on
from tenantfair.runs import unique_keys
from tenantfair.runs.states import IS_CLAIMED, IS_FINISHED, IS_UNCLAIMED, NO_CLAIM, UNFINISHED, ids_in_states

SHIPMENT_SIZE: Final = 200
# How many runs are in memory with their payloads at one time.
_WHOLE_RUNS: Final = 25
_COMPARED_IDS: Final = 2_000

# Values travel as PostgreSQL's text, which keeps JSON's null, long numbers and time zones exact.
_Row = dict[str, str | None]


class Counts(NamedTuple):
    """The rows that were moved, and those that had to stay."""

    runs: int = 0
    periodic_tasks: int = 0
    key_taken: int = 0
    protected: int = 0


def send_runs(route: Route, may_leave: Q) -> Iterator[Counts]:
    """Finish the open shipment, then move the runs that may leave, oldest first. Yields after each one."""
    yield finish_shipment(route)
    for chosen in _chunks(route.unfinished_ids(may_leave), SHIPMENT_SIZE):
        taken = with_taken_keys(route, chosen)
        yield Counts(key_taken=len(taken))
        if free := [pk for pk in chosen if pk not in taken]:
            yield from _send(route, free, [], may_leave)


def send_periodic_tasks(route: Route) -> Iterator[Counts]:
    """Move the tenant's periodic tasks. Yields after each shipment."""
    for chosen in _chunks(sorted(route.periodic_tasks().values_list("pk", flat=True)), _WHOLE_RUNS):
        yield from _send(route, [], chosen, Q())


def drop_repeats(route: Route) -> None:
    """Delete the runs on the held target whose ids have been used on the source.

    An enqueue looks on both databases, but does not see a transaction that is still open on the other.
    """
    waiting = Run.objects.using(route.target).filter(scope_key=route.tenant)
    finished = Run.objects.using(route.source).filter(IS_FINISHED, scope_key=route.tenant)
    for chosen in _chunks(ids_in_states(waiting, UNFINISHED), _COMPARED_IDS):
        ids = dict(Run.objects.using(route.target).filter(plans.pk_in(chosen)).values_list("run_id", "pk"))
        if repeats := [
            ids[each] for each in finished.filter(run_id__in=ids).values_list("run_id", flat=True)
        ]:
            with transaction_on(route.target):
                if route.lock(route.target).moving_from == route.source:
                    locked = _lock(waiting.filter(plans.pk_in(repeats), IS_UNCLAIMED, finished_at=None))
                    kept = referenced(route.target_database, Run, locked)
                    _delete_silently(waiting.filter(plans.pk_in(pk for pk in locked if pk not in kept)))


def with_taken_keys(route: Route, ids: Sequence[int]) -> set[int]:
    """Return those of the source's runs whose unique key another unfinished run has on the target."""
    keyed = _runs(route, ids).filter(unique_key__isnull=False)
    rows = keyed.values_list("pk", "run_id", *unique_keys.Key._fields)
    wanted = {unique_keys.Key(*key): (pk, run_id) for pk, run_id, *key in rows}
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
        locked = _lock(_runs(route, run_ids).filter(may_leave, finished_at__isnull=True))
        kept_runs = referenced(route.source_database, Run, locked)
        leaving = [pk for pk in locked if pk not in kept_runs]
        # An expired lease ends as if the run had been given back, and its former worker can write no more.
        _runs(route, leaving).filter(IS_CLAIMED).update(wake_at=F("claimed_at"), **NO_CLAIM)
        _runs(route, leaving).update(moving_to=route.target)

        # Periodic tasks travel inside the shipment, so that no tick fires on both sides.
        locked = _lock(route.periodic_tasks().filter(pk__in=periodic_ids))
        kept_tasks = referenced(route.source_database, PeriodicTask, locked)
        tasks = route.periodic_tasks().filter(pk__in=[pk for pk in locked if pk not in kept_tasks])
        if exported := _export(tasks):
            _delete_silently(tasks)
        if leaving or exported:
            route.store(source, batch={"id": uuid4().hex, "runs": leaving, "periodic_tasks": exported})
    return len(kept_runs) + len(kept_tasks)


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
        reset: _Row = dict.fromkeys(["moving_to"] if keeps_slots else ["moving_to", "tenant_admitted_at"])
        for chosen in _chunks(shipment["runs"], _WHOLE_RUNS):
            _insert_runs(route.target_database, [row | reset for row in _export(_runs(route, chosen))])
        _insert(route.target_database, PeriodicTask, shipment["periodic_tasks"], unless_taken="tenant, name")
        receipt = {"batch": shipment["id"], "refused": _missing(route, shipment["runs"])}
        route.store(target, received=received | {route.source: receipt})
        wakeups.request(route.target)
    return receipt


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
        arrived = _lock(_runs(route, [pk for pk in shipment["runs"] if pk not in refused]))
        if tables := set(referenced(route.source_database, Run, arrived).values()):
            raise reference_error(route, tables)
        _delete_silently(_runs(route, arrived))
        _runs(route, refused).update(moving_to=None)
        route.store(source, batch=None, sent=state["sent"] + len(arrived) if "sent" in state else None)
    return Counts(runs=len(arrived), periodic_tasks=len(shipment["periodic_tasks"]), key_taken=len(refused))


def reference_error(route: Route, tables: set[str]) -> MoveRefused:
    """Return the error for rows that cannot leave because rows of `tables` refer to them."""
    return MoveRefused(
        f"rows of {', '.join(sorted(tables))} on {route.source!r} refer to the tenant's unfinished runs or"
        " periodic tasks; clear these foreign keys first"
    )


def _open_shipment(route: Route) -> dict[str, Any] | None:
    return state_of(route.partition(route.source).filter(moved_to=route.target).first()).get("batch")


def _runs(route: Route, ids: Sequence[int]) -> QuerySet[Run]:
    runs = Run.objects.using(route.source)
    return runs.filter(plans.pk_in(ids)) if ids else runs.none()


def _lock(rows: QuerySet[Any]) -> list[int]:
    return sorted(rows.select_for_update(of=("self",)).values_list("pk", flat=True))


def _chunks(ids: Sequence[int], size: int) -> Iterator[Sequence[int]]:
    return (ids[start : start + size] for start in range(0, len(ids), size))


def referenced(database: Database, model: type[Model], ids: Sequence[int]) -> dict[int, str]:
    """Return those of `ids` that a foreign key in the database refers to, each with a referring table."""
    tables: dict[int, str] = {}
    if ids:
        for table, query in database.rows("move_references", {"table": model._meta.db_table}):
            sql = query.replace("%", "%%").replace("$IDS", "%s::bigint[]", 1)
            tables |= {pk: table for (pk,) in database.raw(sql, [list(ids)])}
    return tables


def _export(rows: QuerySet[Any]) -> list[_Row]:
    """Return the stored columns of `rows` without the primary key, in the order of that key."""
    fields = [
        field for field in rows.model._meta.concrete_fields if not (field.primary_key or field.generated)
    ]
    values = rows.order_by("pk").values_list(*(Cast(field.name, TextField()) for field in fields))
    return [dict(zip((field.column for field in fields), row, strict=True)) for row in values]


def _insert_runs(database: Database, rows: Sequence[_Row]) -> None:
    """Insert exported runs in their order, except those whose id or unique key is taken."""
    try:
        with database.savepoint():
            _insert(database, Run, rows, unless_taken="run_id")
    except IntegrityError as error:
        if not unique_keys.is_violation(error):
            raise
        # A statement has only one conflict target. This is rare: the key was free when the shipment began.
        for row in rows if len(rows) > 1 else ():
            _insert_runs(database, [row])


def _insert(database: Database, model: type[Model], rows: Sequence[_Row], *, unless_taken: str) -> None:
    """Insert exported rows in their order. A row whose columns `unless_taken` are taken is left out.

    The statement is built from the rows' columns, so that a new column of the model moves with them.
    """
    if not rows:
        return
    columns = list(rows[0])
    names = ", ".join(map(database.connection.ops.quote_name, columns))
    values = ", ".join([f"({', '.join(['%s'] * len(columns))})"] * len(rows))
    table = model._meta.db_table
    try:
        database.raw(
            f"INSERT INTO {table} ({names}) VALUES {values} ON CONFLICT ({unless_taken}) DO NOTHING",  # noqa: S608
            [row[column] for row in rows for column in columns],
        )
    except IntegrityError as error:
        if sqlstates.constraint(error) != f"{table}_pkey":
            raise
        remedy = "run `manage.py tenantfair_doctor --fix`, and then the move again"
        raise MoveRefused(f"the identity of {table} on {database.alias!r} is behind; {remedy}") from error


def _delete_silently(rows: QuerySet[Any]) -> None:
    """Delete rows without Django's cascades and signals, because they still exist on the target."""
    rows._raw_delete(rows.db)
