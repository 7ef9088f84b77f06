"""Creating runs, inside the caller's transaction when there is one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from datetime import datetime, timedelta
from typing import Any
from uuid import UUID

from django.db import connections, transaction

from tenantfair.core.task_options import UniqueKey
from tenantfair.db import wakeups
from tenantfair.exceptions import RunExists
from tenantfair.runs import _copying, unique_keys
from tenantfair.runs.new import Columns, NewRun, Preparation
from tenantfair.sql import statement
from tenantfair.tenants import TenantKey, Tenantless


def enqueue(
    task: Any,
    *,
    args: Sequence[Any] = (),
    kwargs: Mapping[str, Any] | None = None,
    tenant_id: TenantKey | Tenantless | None = None,
    run_id: UUID | str | None = None,
    run_after: datetime | timedelta | None = None,
    queue_name: str | None = None,
    retry_limit: int | None = None,
    priority: int | None = None,
    unique_key: UniqueKey | None = None,
    using: str | None = None,
) -> UUID:
    """Create one run of `task` and return its id.

    It takes part in the caller's transaction: others see it if and only if that commits. Without `using` it
    goes to the database of the task's backend, or else of the tenant. Raises `InvalidTenant`,
    `InvalidPayload`, `InvalidRun` or `UnknownDatabase` before anything is written, and `RunExists` when
    `run_id` is taken; the caller's transaction stays usable in every case.

    While an unfinished run of this tenant and task has `unique_key`, its id is returned and nothing is
    written. If an open transaction has written that run, the call waits for the transaction to end.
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
    )
    return create(new, using=using).run_id


def create(new: NewRun, *, using: str | None = None) -> unique_keys.Enqueued:
    """Do what `enqueue` does, and return the run's id, when it was enqueued, and whether it is new."""
    preparation = Preparation()
    columns = preparation.columns(new)
    alias = preparation.database(new, columns, using)
    if columns.unique_key is not None:
        return unique_keys.insert(alias, [columns])[0]
    enqueued_at = _insert(alias, columns)
    wakeups.request(alias, due=[columns.run_after or columns.delay])
    return unique_keys.Enqueued(columns.run_id, enqueued_at, is_new=True)


def enqueue_many(runs: Iterable[NewRun], *, using: str | None = None) -> list[UUID]:
    """Create all of `runs` or none of them, and return their ids in the same order.

    All are checked before the first is written. `RunExists` names one id that is taken or given twice.
    Without `using`, the tasks' backends must name one database; else `InvalidRun`. A run whose unique key is
    taken, also by an earlier one of `runs`, gets the id of the run that has it.

    Runs of tenants on several databases are all written before any is committed. The commits follow one
    another, so a database that fails in that moment leaves the runs of the others.
    """
    preparation = Preparation()
    prepared = [(new, preparation.columns(new)) for new in runs]
    ids = [columns.run_id for _, columns in prepared]
    if len(set(ids)) < len(ids):
        raise RunExists(Counter(ids).most_common(1)[0][0])
    if using is None:
        preparation.require_one_domain()
    by_alias: dict[str, list[Columns]] = {}
    for new, columns in prepared:
        by_alias.setdefault(preparation.database(new, columns, using), []).append(columns)
    taken: dict[UUID, UUID] = {}
    with ExitStack() as transactions:
        # In one order, because no server would notice a deadlock between two of them.
        for alias in sorted(by_alias):
            if len(by_alias) > 1:
                transactions.enter_context(transaction.atomic(using=alias))
            taken |= _insert_many(alias, by_alias[alias])
    return [taken.get(run_id, run_id) for run_id in ids] if taken else ids


def _insert_many(alias: str, rows: list[Columns]) -> dict[UUID, UUID]:
    """Insert `rows`; for each whose unique key is taken, return the id of the run that has the key."""
    if any(columns.unique_key for columns in rows):
        found = zip(rows, unique_keys.insert(alias, rows), strict=True)
        return {row.run_id: run.run_id for row, run in found if run.run_id != row.run_id}
    with _copying.duplicates_as_run_exists(), transaction.atomic(using=alias):
        _copying.copy(alias, rows)
        wakeups.request(alias, due={columns.run_after or columns.delay for columns in rows})
    return {}


def _insert(alias: str, columns: Columns) -> datetime:
    with connections[alias].cursor() as cursor:
        cursor.execute(statement("enqueue_run"), columns._asdict())
        inserted = cursor.fetchone()
    if inserted is None:
        raise RunExists(columns.run_id)
    enqueued_at: datetime = inserted[0]
    return enqueued_at
