"""Fires the entries of `TENANTFAIR["PERIODIC"]`. A `PeriodicTick` row keeps the last tick of each name."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent import futures
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cached_property, partial
from typing import Any, Final

from django.core.exceptions import ObjectDoesNotExist
from django.db import Error

from tenantfair import databases, metrics
from tenantfair.conf import get_settings
from tenantfair.db.tenant_schemas import in_public_schema
from tenantfair.exceptions import InvalidTenant, UnknownDatabase
from tenantfair.periodic import owners
from tenantfair.periodic.entries import Entry, read_named, valid_schedule
from tenantfair.periodic.fan_out import Pass, Progress
from tenantfair.periodic.inserting import is_lock_timeout, without_waiting
from tenantfair.periodic.schedules import INSTANT
from tenantfair.periodic.ticker import PATIENCE, SOON, Call, Start, Ticker, stored_error
from tenantfair.tenants import TENANTLESS, validate_tenant
from tenantfair.utils.jitter import jittered

_LONGEST_BACKOFF: Final = 60
# After a lock or an outage the entry is still valid, and must fire soon after the end of it.
_LONGEST_BACKOFF_IF_VALID: Final = 4
# After this many passes over tenants that are owed a tick, which take 2.6 s, they are reported.
_QUIET_PASSES: Final = 5
_ABSENCE_SECONDS: Final = 5.0
# Workers that disagree about an entry for this long are not a deployment: only some are meant to have it.
_LONGEST_DEPLOYMENT: Final = timedelta(minutes=10)


@dataclass(slots=True)
class _Work:
    """A tick that this worker is firing, and the call that prepares its pass."""

    tick: datetime
    call: Call[Pass]
    # Whether the pass goes through the tenants that are owed the tick, and whether the next tick is due.
    is_retry: bool
    is_last_retry: bool
    earlier_passes: int
    has_failures: bool = False
    # Set when the pass is over: when to begin the next one, by `time.monotonic()`.
    retry_at: float | None = None


class SettingsTicker(Ticker):
    """Fires the entries whose runs belong to the database `using`, a piece of each in turn.

    A worker that `is_batch` never watches for long, so other workers' settings say nothing about its entries.
    """

    def __init__(
        self, using: str, *, worker_id: str = "", start: Start | None = None, is_batch: bool = False
    ) -> None:
        super().__init__(using, worker_id=worker_id, start=start)
        self._is_batch = is_batch
        # By name, when this worker first found that another one lacks the entry.
        self._disputed_since: dict[str, datetime] = {}
        self._works: dict[str, _Work] = {}
        self._rehearsals: dict[str, Call[Pass]] = {}
        # By name: the number of consecutive failures, and when to try again by `time.monotonic()`.
        self._failures: dict[str, tuple[int, float]] = {}
        # Since when each name has had its schedule, as far as this worker knows.
        self._since: dict[tuple[str, str], datetime] = {}
        self._mark_absent_at = 0.0

    @property
    def is_waiting(self) -> bool:
        """Whether a due tick still waits for a call."""
        return any(not work.call.is_collected for work in self._works.values())

    def fire(self, now: datetime | None = None) -> float:
        """Fire a piece of each tick that is due at `now`, or by the database's clock.

        Returns the seconds until more may be due, which is 0 if a tick can go on.
        """
        configured = get_settings().periodic
        entries = {
            name: raw for name, raw in configured.items() if isinstance(name, str) and name.isprintable()
        }
        self._mark_absent(entries)
        if not configured:
            return math.inf
        rows = self._fetch_alone("periodic_ticks", names=list(entries))
        now = now or rows[0]["clock"]
        self._look(now)
        stored = {row["name"]: row for row in rows}
        return min(self._fire_safely(name, raw, stored.get(name), now) for name, raw in configured.items())

    def _mark_absent(self, entries: Mapping[str, Any]) -> None:
        """Mark the schedules that these settings lack, so that the time without them is not an outage."""
        if time.monotonic() >= self._mark_absent_at and (entries or self._may_write):
            self._mark_absent_at = time.monotonic() + _ABSENCE_SECONDS
            schedules = {name: (each := valid_schedule(raw)) and str(each) for name, raw in entries.items()}
            self._since = {key: since for key, since in self._since.items() if key in schedules.items()}
            self._fetch_alone("periodic_mark_absent", schedules=json.dumps(schedules))

    @cached_property
    def _may_write(self) -> bool:
        """Whether the role has the rights of PERIODIC, which it does not need without entries."""
        return "PERIODIC" not in dict(self._database.rows("periodic_rights"))

    def _fire_safely(self, name: str, raw: object, stored: dict[str, Any] | None, now: datetime) -> float:
        failures, retry_at = self._failures.get(name, (0, 0.0))
        if (wait := retry_at - time.monotonic()) > 0:
            return wait
        try:
            wait = self._fire_entry(name, read_named(name, raw), stored, now)
        except Exception as error:  # one entry must not stop the others
            self._works.pop(name, None)
            if is_lock_timeout(error):
                failures, wait = 0, 1.0
            else:
                longest = _LONGEST_BACKOFF_IF_VALID if databases.is_unreachable(error) else _LONGEST_BACKOFF
                failures, wait = failures + 1, min(2**failures, longest)
                if isinstance(name, str) and name.isprintable() and not databases.is_unreachable(error):
                    self._store_error(name, stored, stored_error(error))
            wait = jittered(wait)
            self._failures[name] = failures, time.monotonic() + wait
            self._report_failure(repr(name), error)
        else:
            if name not in self._works and name not in self._rehearsals:
                self._failures.pop(name, None)
        return wait

    def _store_error(self, name: str, stored: dict[str, Any] | None, text: str | None) -> None:
        """Tell operators why the entry cannot be fired, or that it can. If that fails, the next look does."""
        if text != (stored and stored["last_error"]):
            with suppress(Error), without_waiting(self._database):
                self._fetch("periodic_store_error", name=name, last_error=text)

    def _fire_entry(self, name: str, entry: Entry, stored: dict[str, Any] | None, now: datetime) -> float:
        """Go on with the entry's due tick, if any, and return the seconds until it should be looked at."""
        if self._using not in entry.aliases():
            self._store_error(name, stored, None)
            return math.inf
        since = self._scheduled_since(name, entry, stored, now)
        last = None if stored is None else stored["last_tick_at"]
        start = since if last is None else max(since, last + INSTANT)
        progress = _progress(stored, entry, since)
        work = self._works.get(name)
        latest = entry.schedule.latest(start, now)
        tick = _due_tick(progress, work, start, latest)
        until_next = (entry.schedule.after(max(now, start - INSTANT)) - now).total_seconds()
        if work is not None and work.tick != tick:
            if not self._has_returned(work.call):
                return SOON
            del self._works[name]  # another worker has fired it, or a later tick takes its place
            work = None
        # An entry that skips has no open tick that would show whether its callable still fails.
        may_still_fail = entry.skips_missed and entry.tenants and stored and stored["last_error"]
        if tick is None and may_still_fail and not self._rehearse(name, entry, now):
            return SOON
        self._rehearsals.pop(name, None)
        if tick is None:
            self._store_error(name, stored, None)
            return until_next
        if work is None and tick >= start and entry.skips(tick, self._seen_at(name, now)):
            return until_next if self._skip(name, entry, tick, since) else SOON
        if work is None or work.retry_at is not None:
            if work and work.retry_at and not latest and (wait := work.retry_at - time.monotonic()) > 0:
                return min(wait, until_next)
            owed = progress.owed if progress and progress.tick == tick and progress.is_passed else None
            future = self._start(f"entry {name}", partial(self.prepare, name, entry, tick, owed))
            work = self._works[name] = _Work(
                tick,
                Call(repr(name), future),
                is_retry=owed is not None,
                is_last_retry=owed is not None and latest is not None,
                earlier_passes=work.earlier_passes + 1 if work else 0,
            )
            futures.wait([future], PATIENCE)
        if not self._has_returned(work.call):
            return SOON
        return 0 if self._fire_piece(name, entry, work, since) else SOON

    def _rehearse(self, name: str, entry: Entry, now: datetime) -> bool:
        """Prepare a pass for no tenant. Return whether that has ended, or raise its error."""
        if name not in self._rehearsals:
            future = self._start(f"entry {name}", partial(self.prepare, name, entry, now, ()))
            self._rehearsals[name] = Call(repr(name), future)
            futures.wait([future], PATIENCE)
        if not self._has_returned(self._rehearsals[name]):
            return False
        self._rehearsals.pop(name).result()
        return True

    def _scheduled_since(
        self, name: str, entry: Entry, stored: dict[str, Any] | None, now: datetime
    ) -> datetime:
        """Return the earliest time at which a tick may fire. A schedule that is new or back starts now."""
        schedule = str(entry.schedule)
        known = self._since.get((name, schedule))
        recorded = None if stored is None else json.loads(stored["schedules"]).get(schedule)
        since: datetime
        is_absent = stored is not None and schedule in json.loads(stored["absent"]) and not self._is_batch
        if recorded is None or is_absent:
            disputed_since = self._disputed_since.setdefault(name, now) if is_absent and known else now
            since, is_partial = (
                known or _beginning(entry, stored, now),
                now - disputed_since > _LONGEST_DEPLOYMENT,
            )
            params = {"since": since, "lead": max(since - now, timedelta(0)), "is_partial": is_partial}
            with without_waiting(self._database):
                (row,) = self._fetch("periodic_register", name=name, schedule=schedule, **params)
            since = row["since"]
        else:
            since = datetime.fromisoformat(recorded).astimezone(UTC)
        self._since[name, schedule] = since = min(since, known or since)
        return since

    def _seen_at(self, name: str, now: datetime) -> datetime:
        """Return since when this worker could have fired the entry."""
        failures, _ = self._failures.get(name, (0, 0.0))
        return now if failures else self._watching_since

    def _skip(self, name: str, entry: Entry, tick: datetime, since: datetime) -> bool:
        """Record a missed tick without runs. Return False if another worker is ahead."""
        with without_waiting(self._database):
            rows = self._fetch("periodic_lock_tick", name=name)
            if not rows or not _may_begin(tick, rows[0], former := _progress(rows[0], entry, since)):
                return False
            kept = {"last_error": rows[0]["last_error"], "run_ids": []}
            self._fetch("periodic_store_tick", name=name, tick=tick, progress=None, **kept)
        self._report_end(name, entry, former)
        if self._using == entry.aliases()[0]:
            self._report_skip(repr(name), tick)
        return True

    def _fire_piece(self, name: str, entry: Entry, work: _Work, since: datetime) -> bool:
        """Commit the next piece with its progress. Return False if another session has locked the entry."""
        tenants = work.call.result()
        with without_waiting(self._database):
            if not (rows := self._fetch("periodic_lock_tick", name=name)):
                return False
            progress = former = _progress(rows[0], entry, since)
            if _may_begin(work.tick, rows[0], former):
                progress = Progress(work.tick)
            if progress is None or (progress.tick, progress.is_passed) != (work.tick, work.is_retry):
                del self._works[name]  # another worker has ended this pass
                return True
            outcomes = tenants.insert_piece(self._database, progress)
            errors = (stored_error(each.error) for each in outcomes if each.result == "failed" and each.error)
            self._fetch(
                "periodic_store_tick",
                name=name,
                tick=work.tick,
                progress=progress.dumps(),
                last_error=next(errors, None),
                run_ids=[each.holder for each in outcomes if each.holder],
            )
        if former is not progress:
            self._report_end(name, entry, former)
        self._report_runs(repr(name), outcomes)
        work.has_failures |= any(outcome.result == "failed" for outcome in outcomes)
        if progress.is_done:
            del self._works[name]
            self._report_end(name, entry, progress)
        elif tenants.is_over:
            longest = _LONGEST_BACKOFF if work.has_failures else _LONGEST_BACKOFF_IF_VALID
            work.retry_at = time.monotonic() + min(SOON * (2 ** min(work.earlier_passes, 10) - 1), longest)
            if work.earlier_passes == _QUIET_PASSES:
                self._report_busy(repr(name), work.tick, len(progress.owed))
        return True

    def _report_end(self, name: str, entry: Entry, progress: Progress | None) -> None:
        """Report a tick that all tenants have had, or that the next one has replaced."""
        if progress is None:
            return
        if progress.owed:
            metrics.increment("tenantfair_periodic_runs_total", len(progress.owed), result="dropped")
            message = "Periodic task %s drops its tick of %s for %d tenants, because the next one is due"
            label = repr(name)
            self.log.warning(
                "periodic_dropped", message, label, progress.tick, len(progress.owed), periodic=label
            )
        # Every database records the tick. One of them reports a list without tenants.
        if progress.counts or (entry.tenants and not progress.owed and self._using == entry.aliases()[0]):
            self._report_tick(repr(name), progress.tick, progress.counts)

    def prepare(self, name: str, entry: Entry, tick: datetime, owed: Collection[str] | None) -> Pass:
        """Call the project's code, and return the pass over this database's tenants, or those `owed`."""
        mapped: dict[str, str | None] = {}
        errors: list[Exception] = []
        for tenant in [entry.tenant] if entry.tenants is None else _listed(entry.tenants):
            try:
                scope_key = "" if tenant is TENANTLESS else validate_tenant(tenant)
                if owed is None or scope_key in owed:
                    mapped[scope_key] = self._map.get(scope_key, entry.database)
            except (InvalidTenant, UnknownDatabase, LookupError, ObjectDoesNotExist) as error:
                # The map does not know this tenant. Other errors may be transient: the tick stays open.
                if entry.tenants is None:
                    raise
                errors.append(error)
        if errors and owed is None:
            first = errors[0]
            if not isinstance(first, (InvalidTenant, UnknownDatabase)):
                first = InvalidTenant(f"DATABASE_FOR_TENANT raised {type(first).__name__}")
            message = "Periodic task %s leaves out %d invalid tenant ids; the first: %s"
            self.log.error(
                "periodic_bad_tenant", message, repr(name), len(errors), first, periodic=repr(name)
            )
        if entry.database is not None:
            return Pass(entry.run(tick), mapped)
        return Pass(entry.run(tick), *owners.split(self._using, mapped, tick))


def _beginning(entry: Entry, stored: dict[str, Any] | None, now: datetime) -> datetime:
    """Return when a new schedule begins. If only its zone has changed, it goes on at the same time of day."""
    earlier = json.loads(stored["schedules"]) if stored else {}
    cron, _, zone = max(
        earlier, key=lambda each: datetime.fromisoformat(earlier[each]), default=""
    ).rpartition(" ")
    return (cron == str(entry.schedule).rpartition(" ")[0] and entry.schedule.carried_over(now, zone)) or now


def _progress(row: dict[str, Any] | None, entry: Entry, since: datetime) -> Progress | None:
    """Return the tick that is under way, unless it is from before an absence of the entry."""
    if row is None or row["progress"] is None:
        return None
    progress = Progress.loads(row["progress"])
    return progress if entry.schedule.after(progress.tick) >= since else None


def _due_tick(
    progress: Progress | None, work: _Work | None, start: datetime, latest: datetime | None
) -> datetime | None:
    """Return the tick to work on. One that is owed to some tenants gives way to `latest` after a last try."""
    if progress is not None and not progress.is_passed:
        return progress.tick
    if work is not None and work.tick >= start:
        return work.tick
    if progress is None or (latest and work and work.is_last_retry and work.retry_at):
        return latest
    return progress.tick


def _may_begin(tick: datetime, row: dict[str, Any], progress: Progress | None) -> bool:
    is_new = row["last_tick_at"] is None or row["last_tick_at"] < tick
    return is_new and (progress is None or progress.is_passed)


def _listed(tenants: Callable[[], Iterable[object]]) -> list[object]:
    with in_public_schema():
        returned = tenants()
        if isinstance(returned, (str, bytes)):
            raise TypeError("the tenants callable must return an iterable of ids, not one id")
        return list(returned)
