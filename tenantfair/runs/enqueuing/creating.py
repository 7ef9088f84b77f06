"""Creates runs, inside the caller's transaction if there is one.

One run is written by an INSERT and many by COPY. `unique_keys` inserts the runs that have a key.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Final
from uuid import UUID

from django.db import Error, IntegrityError, transaction

from tenantfair import databases
from tenantfair.compat import Task
from tenantfair.core.task_options import Seconds, UniqueKey
from tenantfair.db import Database, wakeups
from tenantfair.db.transactions import Transactions
from tenantfair.exceptions import InvalidRun, PartlyEnqueued, RunExists
from tenantfair.models import Run
from tenantfair.policy import placement
from tenantfair.runs.attempts import progress
from tenantfair.runs.batches import marking, reading
from tenantfair.runs.batches.members import Members, backend_database
from tenantfair.runs.enqueuing import at_once, backlog, unique_keys
from tenantfair.runs.enqueuing.moved_tenants import Arrival
from tenantfair.runs.new import Columns, Enqueued, NewRun, Preparation
from tenantfair.runs.outcomes import UNSET
from tenantfair.runs.reading.owners import Owner, current_owner
from tenantfair.runs.states import IS_CLAIMED
from tenantfair.sql import load
from tenantfair.tenants import TENANTLESS_SCOPE, TenantKey, Tenantless

# Longer statements are cheaper per row, but each must end before the project's statement_timeout.
_COPY_ROWS: Final = 5_000
# The server reads one chunk while Python formats the next.
_CHUNK_ROWS: Final = 250

_RUN_ID_CONSTRAINT: Final = "tenantfair_run_run_id_key"
_UUID: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def enqueue(
    task: Any,
    *,
    args: Sequence[Any] = (),
    kwargs: Mapping[str, Any] | None = None,
    tenant_id: TenantKey | Tenantless | None = None,
    run_id: UUID | str | None = None,
    run_after: datetime | timedelta | str | None = None,
    queue_name: str | None = None,
    retry_limit: int | None = None,
    priority: int | None = None,
    unique_key: UniqueKey | None = None,
    expires: datetime | Seconds | None = None,
    serial_key: UniqueKey | None = None,
    timeout: Seconds | None = None,
    metadata: Mapping[str, Any] | None = None,
    using: str | None = None,
) -> UUID:
    """Create one run of `task` and return its id.

    It takes part in the caller's transaction: others see it if and only if that commits. Without `using` it
    goes to the database of the task's backend, or else of the tenant. Raises `InvalidTenant`,
    `InvalidPayload`, `InvalidRun` or `UnknownDatabase` before anything is written, `RunExists` when `run_id`
    is taken, and `BacklogFull` at the tenant's quota; the caller's transaction stays usable in every case.

    While an unfinished run of this tenant and task has `unique_key`, its id is returned and no run is
    created. If that run starts between this call and the caller's commit, another follows it. If an open
    transaction has written it, the call waits, and raises `UniqueKeyBusy` after `UNIQUE_KEY_TIMEOUT`.
    The enqueue of a debounced task never waits, and is followed by another run even if that one is running.

    A task with `send_at_once` is committed by itself. `NewRun` describes the other arguments.
    """
    new = NewRun(
        task=task,
        args=args,
        kwargs=kwargs,
        tenant_id=tenant_id,
        run_id=run_id,
        run_after=run_after,
        queue_name=queue_name,
        retry_limit=retry_limit,
        priority=priority,
        unique_key=unique_key,
        expires=expires,
        serial_key=serial_key,
        timeout=timeout,
        metadata=metadata,
    )
    return create(new, using=using).run_id


def create(new: NewRun, *, using: str | None = None) -> Enqueued:
    """Do what `enqueue` does, and return the run's id, when it was enqueued, and whether it is new."""
    preparation = Preparation()
    columns = preparation.columns(new)
    database = preparation.database(new, columns, using)
    is_id_given = new.run_id is not None
    if preparation.is_sent_at_once():
        return at_once.write(database, partial(_insert_at_home, database, columns, is_id_given))
    return _insert_at_home(database, columns, is_id_given)


def _insert_at_home(database: Database, columns: Columns, is_id_given: bool) -> Enqueued:
    if not placement.can_move(columns.tenant_id, database.alias):
        return _insert_one(database, columns)
    if columns.unique_key is None and (
        enqueued := _try_insert(database, "enqueue_placed_run", columns, is_id_given=is_id_given)
    ):
        return enqueued
    arrival = Arrival(database, [columns], [columns.run_id] if is_id_given else [])
    with arrival.writing():
        return arrival.absorbed.get(columns.run_id) or _insert_one(database, columns)


def _insert_one(database: Database, columns: Columns) -> Enqueued:
    if columns.unique_key is not None:
        with _duplicates_as_run_exists():
            return unique_keys.insert(database, [columns])[0]
    if enqueued := _try_insert(database, "enqueue_run", columns, unchecked_scope=columns.tenant_id or ""):
        return enqueued
    backlogs = backlog.Backlogs.read(database, [columns]).across_moves()
    backlogs.require_room(database, [columns])
    with transaction.atomic(using=database.alias):
        backlogs.mark(database, [columns])
        if (enqueued := _try_insert(database, "enqueue_run", columns, unchecked_scope=None)) is None:
            raise RunExists(columns.run_id)
    return enqueued


def _try_insert(database: Database, statement: str, columns: Columns, **params: object) -> Enqueued | None:
    """Insert a run without a key. Return None if the statement has left it out."""
    params |= backlog.default_param() | {"status": columns.status}
    if (enqueued_at := database.value(statement, columns._asdict() | params)) is None:
        return None
    wakeups.request(database.alias, due=[columns.run_after or columns.delay])
    return Enqueued(columns.run_id, enqueued_at, is_new=True)


def enqueue_many(
    runs: Iterable[NewRun],
    *,
    batch_id: UUID | str | None = None,
    tenant_id: Owner = UNSET,
    using: str | None = None,
) -> list[UUID]:
    """Create all of `runs` or none of them, and return their ids in the same order.

    A run that names no tenant gets the one that is current during this call, as in `Task.enqueue()`.
    All are checked before the first is written. `RunExists` names one id that is taken or given twice,
    and `BacklogFull` one tenant whose runs do not all fit its quota.
    Without `using`, it raises `InvalidRun` unless the tasks' backends name one database. A run whose unique
    key is taken, even by an earlier one of `runs`, gets the id of the run that has the key. If one task has
    `send_at_once`, all must have it.

    Runs of tenants on several databases are all written before any is committed. The commits follow one
    another. If one fails and runs may exist, its error is also a `PartlyEnqueued`, which names them.

    With `batch_id` the runs join the current stage of that batch, which must be open, or else it raises
    `BatchClosed`. If the stage ends before the caller's transaction does, the commit fails with 40001.
    It raises `BatchNotFound` unless the batch belongs to `tenant_id`, or else to the current tenant if any.
    """
    if batch_id is not None:
        return _add_members(list(runs), reading.valid_id(batch_id), tenant_id, using)
    if tenant_id is not UNSET:
        raise InvalidRun(
            "tenant_id names the owner of batch_id; without a batch, give each NewRun its tenant"
        )
    preparation = Preparation()
    prepared = [(new, preparation.columns(new)) for new in runs]
    ids = [columns.run_id for _, columns in prepared]
    if len(set(ids)) < len(ids):
        raise RunExists(Counter(ids).most_common(1)[0][0])
    if using is None:
        preparation.require_one_domain()
    by_alias: dict[str, list[Columns]] = {}
    for new, columns in prepared:
        by_alias.setdefault(preparation.database(new, columns, using).alias, []).append(columns)
    given_ids = {columns.run_id for new, columns in prepared if new.run_id is not None}
    if preparation.is_sent_at_once() and at_once.would_join(map(Database, by_alias)):
        return at_once.apart(by_alias, partial(_write_all, by_alias, ids, given_ids, at_once.own_transaction))
    return _write_all(by_alias, ids, given_ids, nullcontext)


def _write_all(
    by_alias: dict[str, list[Columns]],
    ids: list[UUID],
    given_ids: set[UUID],
    block: Callable[[Database], AbstractContextManager[object]],
) -> list[UUID]:
    """Insert the rows of each database inside its `block`, and return the run's id for each of `ids`."""
    arrivals = {alias: Arrival(Database(alias), rows, given_ids) for alias, rows in by_alias.items()}
    taken = {run_id: run.run_id for each in arrivals.values() for run_id, run in each.absorbed.items()}
    transactions = Transactions(by_alias if len(by_alias) > 1 else ())
    try:
        with transactions.opened():
            # Always in the same order, because no server can detect a deadlock across two databases.
            for alias in sorted(by_alias):
                rows = (
                    [row for row in by_alias[alias] if row.run_id not in taken] if taken else by_alias[alias]
                )
                with block(Database(alias)), arrivals[alias].writing(), _duplicates_as_run_exists():
                    taken |= _insert_many(Database(alias), rows)
    except Error as error:
        if not (transactions.committed or transactions.in_doubt):
            raise

        def ids_on(aliases: list[str]) -> list[UUID]:
            return [taken.get(row.run_id, row.run_id) for alias in aliases for row in by_alias[alias]]

        run_ids = [taken.get(run_id, run_id) for run_id in ids]
        partly = PartlyEnqueued.like(
            type(error), run_ids, ids_on(transactions.committed), ids_on(transactions.in_doubt)
        )
        # The cause is the driver's error, as for any database error of Django's: callers read its SQLSTATE.
        raise partly from error.__cause__ or error
    return [taken.get(run_id, run_id) for run_id in ids] if taken else ids


def _add_members(runs: list[NewRun], batch_id: UUID, tenant_id: Owner, using: str | None) -> list[UUID]:
    if tenant_id is UNSET and runs and isinstance(task := getattr(runs[0], "task", None), Task):
        tenant_id = current_owner(task.backend)

    def add(database: Database) -> list[UUID]:
        with database.read_committed():
            reading.owned_id(batch_id, tenant_id, database.alias)
            batch = marking.require_open_until_commit(database, batch_id)
            members = Members(batch_id, batch.tenant_id, database, is_chosen=using is not None)
            rows = members.columns(runs, batch.stage)
            is_accepted = _is_called_by_member(database, batch_id, batch.tenant_id)
            with backlog.with_margin() if is_accepted else nullcontext():
                insert_members(database, rows, members.given_ids(runs, rows))
        return [row.run_id for row in rows]

    def add_on(alias: str) -> list[UUID]:
        database = databases.get(alias)
        return database.retried(lambda: add(database))

    return databases.search(add_on, using or (backend_database(runs[0]) if runs else None))


def _is_called_by_member(database: Database, batch_id: UUID, tenant_id: str | None) -> bool:
    if (meter := progress.current_meter()) is None:
        return False
    running = Run.objects.using(database.alias).filter(IS_CLAIMED, scope_key=tenant_id or TENANTLESS_SCOPE)
    return batch_id in running.filter(claim_token=meter.claim_token).values_list("batch_id", flat=True)


def insert_members(database: Database, rows: list[Columns], given_ids: Collection[UUID]) -> None:
    """Insert prepared members of a batch, as `enqueue_many()` inserts other runs."""
    if rows:
        with Arrival(database, rows, given_ids).writing(), _duplicates_as_run_exists():
            _insert_many(database, rows)


def _insert_many(database: Database, rows: list[Columns]) -> dict[UUID, UUID]:
    """Insert `rows`. For each row whose unique key is taken, return the id of the run that has the key."""
    if any(row.unique_key for row in rows):
        pairs = zip(rows, unique_keys.insert(database, rows), strict=True)
        return {row.run_id: run.run_id for row, run in pairs if run.run_id != row.run_id}
    with transaction.atomic(using=database.alias):
        _copy(database, rows)
        wakeups.request(database.alias, due={row.run_after or row.delay for row in rows})
    return {}


@contextmanager
def _duplicates_as_run_exists() -> Iterator[None]:
    """Turn the database's error for a duplicate run id into `RunExists`."""
    try:
        yield
    except IntegrityError as error:
        diagnostic = getattr(error.__cause__, "diag", None)
        if diagnostic is None or diagnostic.constraint_name != _RUN_ID_CONSTRAINT:
            raise
        if (taken := _UUID.search(diagnostic.message_detail or "")) is None:
            raise
        raise RunExists(UUID(taken[0])) from error


def _copy(database: Database, rows: Sequence[Columns]) -> None:
    """Insert `rows` in their order, or raise `BacklogFull`. The database's clock is read once for all."""
    connection = database.connection
    found, now = database.one("read_backlogs", backlog.params(rows))
    backlogs = backlog.Backlogs(found).across_moves()
    backlogs.require_room(database, rows)
    backlogs.mark(database, rows)
    with connection.cursor() as cursor:
        for first in range(0, len(rows), _COPY_ROWS):
            with connection.wrap_database_errors, cursor.copy(load("copy_runs")) as stream:
                for start in range(first, min(first + _COPY_ROWS, len(rows)), _CHUNK_ROWS):
                    stream.write(_copy_lines(rows[start : start + _CHUNK_ROWS], now))


def _copy_lines(rows: Sequence[Columns], now: datetime) -> str:
    """Return `rows` in COPY's text format, for copy_runs.sql.

    Only backslashes need escaping: `Preparation` refuses tabs and line ends in names, and JSON escapes them.
    No value is empty, so an empty field stands for NULL.
    """
    stamp = f"{now.isoformat()}Z"
    due_now = f"{stamp}\t{Run.Status.RUNNING}"
    lines = [
        f"{row.batch_id or ''}\t{'' if row.batch_stage is None else row.batch_stage}\t"
        f"{_start(row, now) if row.run_after or row.delay or row.serial_key else due_now}\t{stamp}\t{stamp}"
        f"\t{row.run_id.hex}\t{row.tenant_id or ''}\t{row.task_path}\t{row.args}\t{row.kwargs}"
        f"\t{row.queue_name}\t{row.backend}\t{row.retry_limit}\t{row.priority}\t{row.tick or ''}"
        f"\t{f'{now + row.expires_in}Z' if row.expires_in else row.expires_at or ''}"
        f"\t{row.trace_context or ''}\t{row.serial_key or ''}\t{row.on_end or ''}"
        f"\t{row.timeout or ''}\t{row.metadata or ''}\n"
        for row in rows
    ]
    return "".join(lines).replace("\\", "\\\\")


def _start(row: Columns, now: datetime) -> str:
    """Return the due time and the status of a run that is not due at once."""
    due = row.run_after or (now + (row.delay or timedelta(0))).replace(tzinfo=UTC)
    return f"{'' if row.serial_key else due.isoformat()}\t{row.status}"
