"""Reads how far a run or a batch is, and waits for its end."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import Final, NamedTuple
from uuid import UUID

from asgiref.sync import sync_to_async
from django.db import connections
from django.db.models import Q, QuerySet

from tenantfair import databases
from tenantfair.claim.records import Lease
from tenantfair.core import values
from tenantfair.db import Database
from tenantfair.exceptions import BatchNotFound, RunNotFound, WaitRefused, WaitTimeout
from tenantfair.models import Partition, Run, WorkerStatus
from tenantfair.runs.attempts import progress
from tenantfair.runs.batches.reading import BatchState
from tenantfair.runs.batches.reading import read as read_batch
from tenantfair.runs.explanation import Explanation
from tenantfair.runs.explanation.capacity import read_capacity
from tenantfair.runs.explanation.diagnosis import explain
from tenantfair.runs.outcomes import UNSET
from tenantfair.runs.reading.owners import Owner, scope_of
from tenantfair.runs.states import AWAITED_EXPRESSION, IS_CLAIMED, STATE_EXPRESSION, Awaited, State
from tenantfair.tenants import ALL_TENANTS, TENANTLESS_SCOPE, AllTenants, TenantKey, Tenantless
from tenantfair.utils.jitter import jittered

_FIRST_PAUSE: Final = 0.01
_LONGEST_PAUSE: Final = 0.25
_WAITING: Final = "Waiting for run "
_WAIT: Final = re.compile(_WAITING + "([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})")


@dataclass(frozen=True, kw_only=True, slots=True)
class Status:
    """How far a run or a batch is. It has no payloads, and its `repr` omits the message.

    A run has the progress of its running attempt, or else the last one. A batch
    has the number of its finished members, and of all its members so far. `waits_for` says why a run is
    `scheduled` or `waiting`, and doesn't count in comparisons.
    """

    id: UUID
    state: State | BatchState
    done: int = 0
    total: int | None = None
    message: str = field(default="", repr=False)
    waits_for: Awaited | None = field(default=None, compare=False)

    @property
    def has_ended(self) -> bool:
        """Whether it is finished or poisoned. Only a retry can make it go on."""
        return self.state in {"completed", "failed", "cancelled", "poisoned"}


def status(
    id: UUID | str, *, tenant_id: TenantKey | Tenantless | AllTenants, using: str | None = None
) -> Status:
    """Return the status of a tenant's run or batch. Raises `RunNotFound`, also for another tenant's id."""
    return databases.search(partial(_read, values.run_id(id), scope_key=scope_of(tenant_id)), using)


def wait(
    id: UUID | str, *, timeout: float | timedelta | str, tenant_id: Owner = UNSET, using: str | None = None
) -> Status:
    """Return the status of a run or a batch once it has ended. Raises `WaitTimeout` after `timeout`.

    Raises `WaitRefused` where the wait could keep the end from coming or from being seen: in a task, in a
    transaction that has written runs or limits, and in one at REPEATABLE READ. Raises `RunNotFound` also for
    a run that is deleted meanwhile.
    """
    waiter = _Waiter(id, timeout, tenant_id, using)
    while not (found := waiter.poll()).has_ended:
        time.sleep(waiter.next_pause(found))
    return found


async def await_(
    id: UUID | str, *, timeout: float | timedelta | str, tenant_id: Owner = UNSET, using: str | None = None
) -> Status:
    """`wait()` for coroutines. A connection that a poll opens is closed, or returned to its pool, at once."""
    # The current tenant may be a connection's schema, or take a query.
    waiter = await sync_to_async(_Waiter)(id, timeout, tenant_id, using)
    while not (found := await sync_to_async(waiter.poll_and_disconnect)()).has_ended:
        await asyncio.sleep(waiter.next_pause(found))
    return found


def pauses() -> Iterator[float]:
    """Yield the seconds between the polls of one wait."""
    pause = _FIRST_PAUSE
    while True:
        yield jittered(pause)
        pause = min(2 * pause, _LONGEST_PAUSE)


class _Waiter:
    """The polls of one wait, and the pauses between them."""

    def __init__(
        self, wanted: UUID | str, timeout: float | timedelta | str, tenant_id: Owner, using: str | None
    ) -> None:
        self._id, self._scope_key = values.run_id(wanted), scope_of(tenant_id)
        self._deadline = time.monotonic() + values.seconds(timeout, what="timeout")
        self._using = using
        self._pauses = pauses()
        # The database on which it was last found.
        self._alias: str | None = None
        if progress.current_meter() is not None:
            raise WaitRefused(
                "a task that waits keeps its slot, which the other run may need;"
                " enqueue what follows as a later stage of a batch, or snooze"
            )

    def poll(self) -> Status:
        """Return the status. The other databases are asked only at first, and during a move."""
        if self._alias is not None:
            with suppress(RunNotFound, databases.InTransit):
                return self._read(self._alias)
        return databases.search(self._read, self._using)

    def poll_and_disconnect(self) -> Status:
        """Do what `poll()` does. Connections that were open stay, because their sessions may have state."""
        unopened = [
            connections[alias]
            for alias in databases.aliases(self._using)
            if connections[alias].connection is None
        ]
        try:
            return self.poll()
        finally:
            for connection in unopened:
                connection.close()

    def next_pause(self, last: Status) -> float:
        """Return the seconds until the next poll, or raise `WaitTimeout`."""
        if (left := self._deadline - time.monotonic()) <= 0:
            raise WaitTimeout(self._id, last.state)
        return min(next(self._pauses), left)

    def _read(self, alias: str) -> Status:
        found = _read(self._id, alias, self._scope_key)
        if alias != self._alias and not found.has_ended:
            require_view_of_end(Database(alias))
        self._alias = alias
        return found


def require_view_of_end(database: Database) -> None:
    """Raise `WaitRefused` if the caller's transaction could hide the end of a run, or hold it up."""
    if not database.in_transaction:
        return
    keeps_snapshot, has_written = database.one("wait_obstacles")
    if has_written:
        raise WaitRefused(
            "the open transaction has written or locked runs or limits, which workers see only after its"
            " commit; wait after the commit, and in a view use transaction.non_atomic_requests"
        )
    if keeps_snapshot:
        raise WaitRefused("the open transaction is not at READ COMMITTED, so it would never see the end")


def require_room_beside(own: Lease, wanted: UUID, alias: str, *, is_alone: bool) -> None:
    """Raise `WaitRefused` if the task that holds `own`, with others that wait, keeps a run from starting.

    `wait()` refuses every task. This is for a framework whose tasks may wait. `is_alone` says that no worker
    runs beside the caller, as in `testing.drain()`.
    """
    if wanted == own.run_id:
        raise WaitRefused("a task cannot wait for its own end")
    found = explain(wanted, tenant_id=ALL_TENANTS, using=alias)
    if found.reason == "at_cap" and found.cap:
        limited = _under_cap(found, alias)
        if _stuck(own, limited, limited) >= found.cap:
            raise WaitRefused("tasks that wait hold the only slots in which the other run could start")
    if is_alone or _has_no_thread(own, found, alias):
        raise WaitRefused("tasks that wait hold the only threads in which the other run could start")


def show_wait(wanted: UUID | None) -> None:
    """Put into the calling task's progress which run it waits for, or that it waits no longer."""
    if (meter := progress.current_meter()) is not None:
        report = meter.latest or progress.Report(0, None, "")
        message = "" if wanted is None else f"{_WAITING}{wanted}"
        if message != report.message and (message or report.message.startswith(_WAITING)):
            meter.latest = report._replace(message=message)


def _under_cap(found: Explanation, alias: str) -> QuerySet[Run]:
    """Return the runs that count against the cap which holds a run back."""
    runs = Run.objects.using(alias)
    if found.limited_by == "parent":
        members = Partition.objects.using(alias).filter(group_key=found.parent)
        return runs.filter(scope_key__in=members.values("pk"))
    runs = runs.filter(scope_key=found.tenant_id or TENANTLESS_SCOPE)
    return runs.filter(queue_name=found.queue) if found.limited_by == "queue" else runs


def _has_no_thread(own: Lease, found: Explanation, alias: str) -> bool:
    if not found.threads:
        return False
    workers = WorkerStatus.objects.using(alias).claiming(found.queue)
    if found.threads == 1:  # this holds even if the caller's run is on another database
        return workers.filter(worker_id=own.worker_ids[-1]).exists()
    runs = Run.objects.using(alias)
    running = runs.filter(IS_CLAIMED, claimed_by__in=workers.values("worker_id"))
    scope_key = found.tenant_id or TENANTLESS_SCOPE
    capacity = read_capacity(alias).for_tenants([scope_key], databases.get(alias))
    # The free threads may be reserved for other tenants.
    reserved = sum(each.reserve for each in capacity.serving(found.queue) if scope_key in each.borrowers)
    usable = max(found.threads - reserved, running.count()) if reserved else found.threads
    return _stuck(own, running, runs.filter(queue_name=found.queue)) >= usable


def _stuck(own: Lease, holders: QuerySet[Run], held_back: QuerySet[Run]) -> int:
    """Count the running `holders` that wait for one another or for a due run of `held_back`.

    It is 0 unless the caller is among them. A report may be old, so the awaited runs are read too.
    """
    reports = dict(holders.filter(IS_CLAIMED).values_list("run_id", progress.stored_report()))
    if own.run_id not in reports:
        return 0
    messages = (report["message"] for run_id, report in reports.items() if report and run_id != own.run_id)
    awaited = [UUID(match[1]) for match in map(_WAIT.fullmatch, messages) if match]
    states = dict(held_back.filter(run_id__in=awaited).values_list("run_id", STATE_EXPRESSION))
    return 1 + sum(each in reports or states.get(each) in {"queued", "ready"} for each in awaited)


def _read(wanted: UUID, alias: str, scope_key: str | None) -> Status:
    """Return the status on one database, or raise what `databases.search()` expects."""
    database = databases.get(alias)
    owned = Q() if scope_key is None else Q(scope_key=scope_key)
    found = _find_run(database, wanted, owned) or _find_batch(database, wanted, owned)
    if found is None:
        raise RunNotFound(wanted)
    if found.is_moving:
        raise databases.InTransit(wanted, found.status)
    return found.status


class _Found(NamedTuple):
    status: Status
    is_moving: bool


def _find_run(database: Database, run_id: UUID, owned: Q) -> _Found | None:
    columns = ("claim_token", "moving_to", STATE_EXPRESSION, AWAITED_EXPRESSION)
    row = (
        Run.objects.using(database.alias)
        .filter(owned, run_id=run_id)
        .values_list(*columns, progress.last_report())
        .first()
    )
    if row is None:
        return None
    claim_token, moving_to, state, awaited, report = row
    # A task sees its own report at once. In `testing.drain()`, no worker stores it.
    if (meter := progress.current_meter()) and meter.latest and meter.claim_token == claim_token:
        report = {"done": meter.latest.done, "total": meter.latest.total, "message": meter.latest.message}
    found = Status(id=run_id, state=state, waits_for=awaited, **report or {})
    return _Found(found, moving_to is not None)


def _find_batch(database: Database, batch_id: UUID, owned: Q) -> _Found | None:
    try:
        batch, is_moving = read_batch(database, batch_id, owned), False
    except databases.InTransit as error:
        if error.copy is None:
            return None  # the source answers until the batch has arrived
        batch, is_moving = error.copy, True
    except BatchNotFound:
        return None
    found = Status(id=batch_id, state=batch.state, done=batch.total - batch.unfinished, total=batch.total)
    return _Found(found, is_moving)
