"""Fires the rows of `PeriodicTask`. Each row stores its last tick and its next check.

Rows are read and prepared without a lock, because that may call the project's code. A short transaction then
fires those that have not changed meanwhile.
"""

from __future__ import annotations

import json
import math
from collections import Counter, defaultdict
from collections.abc import Sequence
from concurrent import futures
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final, NamedTuple
from uuid import UUID

from django.db import Error

from tenantfair import databases
from tenantfair.db import Database
from tenantfair.db.deadlines import Deadline
from tenantfair.exceptions import RunBusy
from tenantfair.models import Run
from tenantfair.periodic import owners
from tenantfair.periodic.entries import GRACE, LONGEST_CRON, Entry, InvalidEntry, default_zone
from tenantfair.periodic.inserting import Outcome, insert_some, is_lock_timeout, without_waiting
from tenantfair.periodic.rows import read_row
from tenantfair.periodic.schedules import INSTANT
from tenantfair.periodic.ticker import PATIENCE, SOON, Call, Start, Ticker, stored_error
from tenantfair.policy import placement
from tenantfair.run_ids import derived_run_id
from tenantfair.runs.new import Columns
from tenantfair.utils.jitter import jittered

_BATCH: Final = 100
# The most rows of one tenant in a batch.
_SHARE: Final = 25
# The most tenants whose rows wait for a call. The rows of further ones stay due.
_MOST_CALLS: Final = 1000
_RETRY: Final = timedelta(seconds=30)
_RETRY_UNREACHABLE: Final = timedelta(seconds=4)
_RETRY_LOCKED: Final = timedelta(seconds=1)
# How often the rows of a backlog are marked as found.
_MARK_FOUND_EVERY: Final = GRACE / 4
# How often a worker looks for rows whose schedule has changed without `save()`.
_WAKE_CHANGED_EVERY: Final = timedelta(minutes=30)
# How long rows stay locked while another database does not answer.
_DELIVERY_SECONDS: Final = 3.0
_LOCKED: Final = "another transaction has locked the unique key or the tenant"
_BLOCKED: Final = "the poisoned run"
_FULL: Final = "the tick was skipped, because the tenant's backlog was full"
# How the errors begin that are about one tick, and say nothing about the next.
ERRORS_OF_ONE_TICK: Final = (_LOCKED, _BLOCKED, _FULL)


@dataclass(slots=True)
class _Due:
    """A due row on its way to the commit. It has a `run` if it fires, and an `outcome` once that is known."""

    row: dict[str, Any]
    entry: Entry | None = None
    tick: datetime | None = None
    is_skipped: bool = False
    following: datetime | None = None
    run: Columns | None = None
    # Where to look for the tenant, if its run may belong to another database.
    mapped: str | None = None
    outcome: Outcome | None = None

    @property
    def label(self) -> str:
        """How log records name the row. Its name may reveal a tenant."""
        return f"#{self.row['id']}"

    def fail(self, error: Exception) -> None:
        """Leave the tick open: during a roll-out, another worker may know the task."""
        self.run, self.outcome = None, Outcome.of_error(error)


class _Change(NamedTuple):
    """The parameters of periodic_store_rows.sql for one row."""

    id: int
    check_at: datetime | None
    last_error: str
    open_from: datetime | None = None
    schedule: str | None = None
    last_tick_at: datetime | None = None
    found_at: datetime | None = None
    run_id: UUID | None = None


class RowTicker(Ticker):
    """Fires the rows of the database `using` in batches, for which tenants take turns."""

    def __init__(self, using: str, *, worker_id: str = "", start: Start | None = None) -> None:
        super().__init__(using, worker_id=worker_id, start=start)
        # By tenant: a call that has some of its rows, and returns those that are left to commit.
        self._calls: dict[str, tuple[Call[list[_Due]], list[_Due]]] = {}
        # Where the lap over the tenants of a backlog goes on, and whether it has changed anything.
        self._lap_start = ""
        self._has_progress = False
        self._marked_at = self._woken_at = self._looked_at

    @property
    def is_waiting(self) -> bool:
        """Whether a due row still waits for a call."""
        return bool(self._calls)

    def fire(self, now: datetime | None = None) -> float:
        """Fire a batch of the rows that are due at `now`, or by the database's clock.

        Returns the seconds until more may be due, which is 0 if the next batch can follow.
        """
        try:
            return self._fire_batch(now)
        except (Error, RunBusy) as error:
            if not is_lock_timeout(error):
                raise
            self._report_failure("rows", error)  # a whole table is locked
            return jittered(_RETRY_LOCKED.total_seconds())

    def rest(self, now: datetime, check_at: datetime | None) -> float:
        """Take a result of periodic_next_row.sql, and return for how many seconds there is nothing to do."""
        self._look(now)
        if self._calls or now - self._woken_at >= _WAKE_CHANGED_EVERY:
            return 0
        return math.inf if check_at is None else max((check_at - now).total_seconds(), 0)

    def _fire_batch(self, now: datetime | None) -> float:
        (next_row,) = self._fetch_alone("periodic_next_row")
        now = now or next_row["clock"]
        if wait := self.rest(now, now if self._wake_changed(now) else next_row["check_at"]):
            return wait
        self._commit(
            self._distribute([self._judge(row, now) for row in self._read(now)]), now, self._database
        )
        self._collect(now)
        if self._lap_start:
            return 0
        has_progress, self._has_progress = self._has_progress, False
        return 0 if has_progress else SOON

    def _read(self, now: datetime) -> list[dict[str, Any]]:
        """Return the due rows, or in a backlog a share of those of each of the next tenants."""
        with without_waiting(self._database):
            oldest = self._database.rows("periodic_oldest_tenants", {"now": now, "limit": _BATCH + 1})
        start, self._lap_start = self._lap_start, ""
        if is_backlog := len(oldest) > _BATCH:
            self._mark_found(now)
        with without_waiting(self._database):
            tenants, share = sorted({tenant for (tenant,) in oldest}), _SHARE
            if is_backlog:
                found = self._database.rows(
                    "periodic_next_tenants", {"now": now, "start": start, "limit": _BATCH}
                )
                tenants = [tenant for (tenant,) in found]
                share = min(_SHARE, _BATCH // max(len(tenants), 1))
                # The smallest text after the last tenant.
                self._lap_start = f"{tenants[-1]}\x01" if len(tenants) == _BATCH else ""
            tenants = [tenant for tenant in tenants if tenant not in self._calls]
            return self._fetch("periodic_read_rows", now=now, tenants=tenants, share=share, **_of_schedules())

    def _wake_changed(self, now: datetime) -> bool:
        """Now and then, make the rows due whose schedule has changed. Return whether there were any."""
        if now - self._woken_at < _WAKE_CHANGED_EVERY:
            return False
        has_woken = self._update_all("periodic_wake_changed", now=now, **_of_schedules())
        self._woken_at = now
        return has_woken

    def _mark_found(self, now: datetime) -> None:
        """Tell workers that start during a backlog that its ticks were not missed."""
        if now - self._marked_at >= _MARK_FOUND_EVERY:
            self._update_all("periodic_mark_found", now=now, missed_before=self._watching_since - GRACE)
            self._marked_at = now

    def _update_all(self, name: str, /, **params: Any) -> bool:
        """Repeat a statement that returns the last id it has changed. Return whether it has changed any."""
        after = -1
        while True:
            with without_waiting(self._database):
                if (last := self._database.value(name, params | {"after": after})) is None:
                    return after >= 0
            after = last

    def _judge(self, row: dict[str, Any], now: datetime) -> _Due:
        """Find the row's tick, and whether it was missed."""
        due = _Due(row)
        try:
            due.entry = entry = read_row(row | _arguments(row), self._using)
            start, last = _open_from(row, entry, now), row["last_tick_at"]
            if last is not None:
                start = max(start, last + INSTANT)
            due.tick = entry.schedule.latest(start, now)
            due.following = entry.schedule.after(max(now, start - INSTANT))
        except Exception as error:  # one row must not stop the others
            due.fail(error)
            return due
        if due.tick is not None and (row["found_at"] is None or row["found_at"] < due.tick):
            due.is_skipped = entry.skips(due.tick, now if row["last_error"] else self._watching_since)
        return due

    def _distribute(self, rows: Sequence[_Due]) -> list[_Due]:
        """Start a call for each tenant whose rows need the project's code. Prepare and return the others."""
        needs_map = len(databases.aliases()) > 1 and self._using in databases.aliases()
        ready, slow = [], defaultdict(list)
        for due in rows:
            if due.entry is not None and (needs_map or due.entry.has_key_function):
                slow[due.row["tenant"]].append(due)
            else:
                ready.append(due)
        for tenant, own in slow.items():
            if len(self._calls) < _MOST_CALLS:
                future = self._start("rows", partial(self._prepare, own, needs_map=needs_map))
                self._calls[tenant] = Call(own[0].label, future), own
        futures.wait([self._calls[tenant][0].future for tenant in slow if tenant in self._calls], PATIENCE)
        return self._prepare(ready, needs_map=False)

    def _prepare(self, rows: list[_Due], *, needs_map: bool) -> list[_Due]:
        """Give each row that fires its run, and ask the map for its tenant."""
        for due in rows:
            if due.entry is None or due.outcome is not None:
                continue
            try:
                run = due.entry.run(due.tick)
                if due.tick is not None and not due.is_skipped:
                    due.run = run
                    if needs_map and due.entry.database is None:
                        due.mapped = owners.where_to_look(self._using, due.row, self._map)
            except Exception as error:  # from the project's code
                due.fail(error)
        return rows

    def _collect(self, now: datetime) -> None:
        """Commit the rows whose calls have returned, and start to deliver those that need other databases."""
        by_alias: defaultdict[str | None, list[_Due]] = defaultdict(list)
        for tenant in [tenant for tenant, (call, _) in self._calls.items() if self._has_returned(call)]:
            call, rows = self._calls.pop(tenant)
            try:
                rows = call.result()
            except Exception as error:  # from another database
                for due in rows:
                    due.fail(error)
            for due in rows:
                by_alias[due.mapped if due.run else None].append(due)
            self._has_progress |= not rows
        for alias, rows in by_alias.items():
            if alias is not None:
                call = Call(
                    rows[0].label, self._start(f"database {alias}", partial(self._deliver, alias, rows, now))
                )
                for due in rows:
                    self._calls.setdefault(due.row["tenant"], (call, []))[1].append(due)
                self._has_progress = True
        self._commit(by_alias[None], now, self._database)

    def _deliver(self, mapped: str, rows: list[_Due], now: datetime) -> list[_Due]:
        """Find where the rows' tenants are, and commit the rows."""
        records = placement.Records({due.row["tenant"] for due in rows})
        by_home = defaultdict(list)
        for due in rows:
            by_home[Database(records.home(due.row["tenant"], mapped))].append(due)
        for home, own in by_home.items():
            home.now()  # fails, if the database is down, before any row is locked
            self._commit(own, now, home)
        return []

    def _commit(self, rows: list[_Due], now: datetime, home: Database) -> None:
        """Enqueue the runs on `home` and move the rows on, in transactions that are each short."""
        while rows:
            with without_waiting(self._database):
                locked = self._lock(rows[:_BATCH])
                firing = [due for due in locked if due.run]
                outcomes = self._insert(home, firing)
                for due, outcome in zip(firing, outcomes, strict=False):
                    due.outcome = outcome
                done = [due for due in locked if due.outcome or not due.run]
                if changes := [_change(due, now) for due in done]:
                    columns = map(list, zip(*changes, strict=True))
                    self._fetch("periodic_store_rows", **dict(zip(_Change._fields, columns, strict=True)))
            for due in done:
                self._report(due)
            rows = firing[len(outcomes) :] + rows[_BATCH:]

    def _lock(self, rows: Sequence[_Due]) -> list[_Due]:
        """Lock and return those of the rows that have not changed since they were read."""
        versions = {key: [due.row[key] for due in rows] for key in ("id", "version")}
        locked = {pk for (pk,) in self._database.rows("periodic_lock_rows", versions)}
        return [due for due in rows if due.row["id"] in locked]

    def _insert(self, home: Database, rows: Sequence[_Due]) -> list[Outcome]:
        if home == self._database:
            return insert_some(home, [due.run for due in rows if due.run])
        # The runs commit before their rows. If the second commit is lost, the ids prevent a second run.
        runs = [
            due.run._replace(run_id=derived_run_id(due.tick, f"{self._using}:{due.row['id']}"))
            for due in rows
            if due.run and due.tick
        ]
        with Deadline(lambda: home.connection.connection, _DELIVERY_SECONDS), without_waiting(home):
            stored = Run.objects.using(home.alias).filter(run_id__in=[run.run_id for run in runs])
            known = {run_id: Outcome("new", run_id) for run_id in stored.values_list("run_id", flat=True)}
            return insert_some(home, runs, known)

    def _report(self, due: _Due) -> None:
        is_busy = due.outcome is not None and due.outcome.result == "busy"
        if is_busy and due.row["last_error"] == _LOCKED:
            return
        self._has_progress = True
        if is_busy:
            self._report_busy(due.label, due.tick, 1)
        elif due.outcome is not None:
            self._report_runs(due.label, [due.outcome])
            if due.outcome.is_final and due.tick is not None:
                self._report_tick(due.label, due.tick, Counter([due.outcome.result]))
        elif due.tick is not None:
            self._report_skip(due.label, due.tick)


def _of_schedules() -> dict[str, Any]:
    """Return the parameters of periodic_schedule.sql."""
    return {"longest_cron": LONGEST_CRON, "zone": default_zone()}


def _open_from(row: dict[str, Any], entry: Entry, now: datetime) -> datetime:
    """Return the earliest time at which a tick may fire. The stored one may be a tick of another schedule."""
    stored: datetime = row["open_from"]
    if row["last_schedule"] == row["schedule"]:
        return stored
    cron, _, zone = (row["last_schedule"] or "").rpartition(" ")
    return (cron and cron == row["cron"] and entry.schedule.carried_over(stored, zone)) or min(stored, now)


def _arguments(row: dict[str, Any]) -> dict[str, Any]:
    try:
        return {key: json.loads(row[key]) for key in ("args", "kwargs")}
    except (RecursionError, ValueError):
        raise InvalidEntry(
            "args", "or 'kwargs' are nested too deep, or hold a number that is too long"
        ) from None


def _change(due: _Due, now: datetime) -> _Change:
    """Return what is stored for a row."""
    pk, outcome = due.row["id"], due.outcome
    moved_on = _Change(pk, due.following, "", open_from=due.following, schedule=due.row["schedule"])
    if outcome is None:
        return moved_on
    if outcome.result == "busy":
        # Most locks are gone in a moment, so the first try again follows at once.
        delay = _RETRY_LOCKED if due.row["last_error"] == _LOCKED else timedelta(0)
        return _Change(pk, now + delay, _LOCKED, found_at=now)
    if outcome.error is not None:
        delay = _RETRY_UNREACHABLE if databases.is_unreachable(outcome.error) else _RETRY
        return _Change(pk, now + delay, stored_error(outcome.error))
    errors = {"blocked": f"{_BLOCKED} {outcome.holder} has the unique key", "full": _FULL}
    error = errors.get(outcome.result, "")
    return moved_on._replace(last_error=error, last_tick_at=due.tick, run_id=outcome.holder)
