"""Checks that a tenant can move, and takes the steps of the move in order."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, Final

from django.db import OperationalError, transaction
from django.db.models import Q, QuerySet

from tenantfair import audit, databases, policy, schema
from tenantfair.conf import get_settings
from tenantfair.core import values
from tenantfair.db import Database
from tenantfair.exceptions import InactiveEngine, InvalidOption, MoveRefused
from tenantfair.models import PeriodicTask, Run
from tenantfair.moving import batches, holds, rows, transfer
from tenantfair.moving.route import Route, listed
from tenantfair.policy import placement
from tenantfair.runs.attempts.outages import spare_leases
from tenantfair.runs.states import IS_CLAIMED, IS_FINISHED
from tenantfair.runs.successors import follow_ups, places
from tenantfair.tenants import TenantKey, validate_tenant

_POLL_SECONDS: Final = 0.25


@dataclass(frozen=True, kw_only=True, slots=True)
class MoveResult:
    """What one call did. A dry run counts what it would move.

    `held` says that the tenant waits on the target, and `moved` that it is released there and nothing had to
    stay. What is still on the source is counted in `running` (runs with a lease), `key_taken` (runs whose
    unique key another run has on the target, and batches that have yet to arrive whole from an earlier
    database) and `protected` (rows that foreign keys refer to).
    """

    moved: bool = False
    held: bool = False
    runs: int = 0
    periodic_tasks: int = 0
    running: int = 0
    key_taken: int = 0
    protected: int = 0


def move_tenant(
    tenant_id: TenantKey,
    *,
    source: str,
    target: str,
    timeout: timedelta | float | str = 60,
    hold_only: bool = False,
    dry_run: bool = False,
    progress: Callable[[MoveResult], object] | None = None,
    actor: str | None = None,
) -> MoveResult:
    """Move a tenant's limits, unfinished runs and periodic tasks from the alias `source` to `target`.

    It waits up to `timeout` (a timedelta or seconds) for the runs that are running on the source. Call it
    again if the result is not `moved`, or after any error. With `hold_only`, it only keeps the tenant from
    starting runs on the target. A database on which no worker has ever started is initialised from the
    settings. Raises `MoveRefused`, `UnknownDatabase`, `SchemaMismatch`, `ConfigurationError` or
    `InactiveEngine`; if the cause is there from the start, nothing is written.
    """
    deadline = time.monotonic() + values.seconds(timeout, what="timeout")
    route = Route(validate_tenant(tenant_id), listed(source), listed(target))
    move = _Move(route, values.callback(progress, what="progress"))
    with audit.acting_as_given(actor):
        _check_databases(route)
        move.check()
        if dry_run:
            return move.rehearse()
        while not move.advance(hold_only=hold_only) and (left := deadline - time.monotonic()) > 0:
            time.sleep(min(left, _POLL_SECONDS))
    return move.result


def _check_databases(route: Route) -> None:
    if route.source == route.target:
        raise InvalidOption("target", f"the source and the target are both {route.source!r}")
    for alias in (route.source, route.target):
        schema.verify(alias)
        # Like Django's durable blocks, this ignores the transaction of a `TestCase`.
        if (database := Database(alias)).in_transaction and not database.in_test_case:
            raise MoveRefused(f"a move commits its own steps, but a transaction is open on {alias!r}")
        if get_settings().engine == "legacy":
            raise InactiveEngine("legacy", ", which cannot hold a tenant")
        if _is_unstarted(alias) and Run.objects.using(alias).filter(IS_CLAIMED).exists():
            raise InactiveEngine("legacy", f" on {alias!r}, which cannot hold a tenant")
    number = {"number": secrets.randbits(31)}
    with transaction.atomic(using=route.source):
        for database in (route.source_database, route.target_database):
            if not database.value("move_probe", number):
                raise MoveRefused(f"{route.source!r} and {route.target!r} lead to the same tables")


def _is_unstarted(alias: str) -> bool:
    """Return whether no worker with the fair engine has ever started on a database."""
    return policy.get_default(using=alias).mode == "legacy"


class _Move:
    """One call's work on one tenant."""

    def __init__(self, route: Route, progress: Callable[[MoveResult], object] | None) -> None:
        self.route = route
        self.progress = progress
        self.result = MoveResult()
        self._has_begun = False

    def check(self) -> None:
        """Raise `MoveRefused` for what would keep a new move from finishing."""
        route = self.route
        source, target = route.partition(route.source).first(), route.partition(route.target).first()
        holds.check(route, source, target)
        self._has_begun = source is not None and source.moved_to == route.target
        self.result = MoveResult(held=target is not None and target.moving_from == route.source)
        if self._has_begun:
            return
        if source is None:
            home = placement.Records([route.tenant]).home(route.tenant, route.source)
            if home not in {route.source, route.target}:
                raise MoveRefused(f"the tenant is on {home!r}, not on {route.source!r}")
        if tables := self._referring_tables():
            raise rows.reference_error(route.source, set(tables))
        bound = [name for name, alias in databases.backends_aliases().items() if alias == route.source]
        if route.unfinished(route.source).filter(backend__in=bound).exists():
            raise MoveRefused(
                f"the tenant has runs of a backend that reads only the database {route.source!r}"
            )

    def rehearse(self) -> MoveResult:
        """Count what would be moved and waited for."""
        route = self.route
        ids = route.unfinished_ids()
        finished_members = batches.runs_of(route, batches.with_unfinished_runs(route)).filter(IS_FINISHED)
        periodic_tasks = route.periodic_tasks().count()
        return replace(
            self.result,
            moved=self._has_begun and not (self.result.held or ids or periodic_tasks),
            runs=len(ids) + finished_members.count(),
            periodic_tasks=periodic_tasks,
            running=self._count_running(route.claimed().exclude(route.may_leave())),
            key_taken=len(transfer.with_taken_keys(route, ids)),
            protected=len(self._referring_tables()),
        )

    def advance(self, *, hold_only: bool) -> bool:
        """Go as far as is possible without waiting. Return True if waiting would not help."""
        try:
            if not self._has_begun and not self._begin(hold_only=hold_only):
                return False
            return hold_only or self._send_and_release()
        except OperationalError as error:
            if not self.route.source_database.is_contention(error):
                raise
            self._report()
            return False

    def _begin(self, *, hold_only: bool) -> bool:
        route = self.route
        for alias in filter(_is_unstarted, (route.source, route.target)):
            policy.synchronize(alias)
        if earlier := route.onward():
            transfer.finish_shipment(earlier)
            for _ in transfer.finish_batches(earlier, earlier.may_leave(), set()):
                self._report()
        self._has_begun = holds.begin(route, hold_only=hold_only)
        self._report(held=route.partition(route.target).filter(moving_from=route.source).exists())
        return self._has_begun

    def _send_and_release(self) -> bool:
        holds.record_departure(self.route)
        spare_leases(self.route.source_database)
        # Before the copy, because a lease that is renewed meanwhile would keep its run or batch behind.
        holds.end_expired_leases(self.route)
        # Counted first: a run that comes back as a retry must be on the target before that is released.
        running = self._count_running(self.route.claimed())
        arriving = batches.count_arriving(self.route)
        self._report(running=running, key_taken=0, protected=0)
        running += self._send_runs()
        self._report(running=running, key_taken=self.result.key_taken + arriving)
        self._add(transfer.send_periodic_tasks(self.route))
        if running:
            return False
        if self.result.held:
            transfer.drop_repeats(self.route)
        if not holds.release(self.route):
            return False
        self._report(held=False, moved=not (self.result.key_taken or self.result.protected))
        return not self.result.key_taken

    def _send_runs(self) -> int:
        """Send the runs, and then their follow-ups. Return how many ends have yet to become runs."""
        route = self.route
        follow_ups.create_all(route.source_database)
        self._add(transfer.send_runs(route, route.may_leave()))
        follow_ups.create_all(route.source_database)
        ends = follow_ups.count_ends(route.source_database, route.tenant)
        # Looked up, because a worker may have created them.
        may_be_new = Q(unique_key__isnull=False) | Q(followed_end__isnull=False)
        if route.unfinished_ids(route.may_leave(), may_be_new):
            self.result = replace(self.result, key_taken=0, protected=0)
            self._add(transfer.send_runs(route, route.may_leave()))
        return ends

    def _add(self, shipments: Iterable[transfer.Counts]) -> None:
        for counts in shipments:
            self._report(**{name: getattr(self.result, name) + n for name, n in counts._asdict().items()})

    def _count_running(self, claimed: QuerySet[Run]) -> int:
        route = self.route
        leased = claimed.count()
        # Read second, so that a run which is cancelled meanwhile is not missed.
        return leased + len(places.of_tenant(route.source_database, route.tenant))

    def _referring_tables(self) -> list[str]:
        """Return the referring table of each row or batch that a foreign key keeps on the source."""
        route = self.route
        task_ids = list(route.periodic_tasks().values_list("pk", flat=True))
        return [
            *rows.referenced(route.source_database, Run, route.unfinished_ids(~batches.IN_A_BATCH)).values(),
            *batches.referring_tables(route, batches.with_unfinished_runs(route)).values(),
            *rows.referenced(route.source_database, PeriodicTask, task_ids).values(),
        ]

    def _report(self, **counts: Any) -> None:
        self.result = replace(self.result, **counts)
        if self.progress is not None:
            self.progress(self.result)
