"""Fires the entries of `TENANTFAIR["PERIODIC"]`. A `PeriodicTick` row keeps the last tick of each name."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

from django.core.exceptions import ObjectDoesNotExist
from django.db import transaction

from tenantfair import metrics, runs
from tenantfair.conf import get_settings
from tenantfair.db import sqlstates
from tenantfair.db.tenant_schemas import in_public_schema
from tenantfair.exceptions import InvalidTenant, UnknownDatabase
from tenantfair.periodic.entries import Entry, read_named
from tenantfair.periodic.schedules import INSTANT
from tenantfair.periodic.ticker import Ticker
from tenantfair.tenants import TENANTLESS, Tenantless, validate_tenant

Tenants = list[str | Tenantless]
Start = Callable[[Callable[[], Tenants]], Future[Tenants]]

# How soon to look again at a tick whose tenants are being listed, or that another worker has locked.
_SOON: Final = 0.1
_LONGEST_BACKOFF: Final = 60
# How long a `tenants` callable may run before it is reported.
_STALL_SECONDS: Final = 60.0


@dataclass(slots=True)
class _FanOut:
    """A due tick, and the call that lists its tenants."""

    tick: datetime
    tenants: Future[Tenants]
    report_at: float = field(default_factory=lambda: time.monotonic() + _STALL_SECONDS)


class SettingsTicker(Ticker):
    """Fires the entries whose runs belong to the database `using`.

    `start` runs a function that lists tenants and returns its future. The default runs it in this thread.
    """

    def __init__(self, using: str, *, worker_id: str = "", start: Start | None = None) -> None:
        super().__init__(using, worker_id=worker_id)
        self._start = start or self._call_here
        self._fan_outs: dict[str, _FanOut] = {}
        # By name: the number of consecutive failures, and when to try again by `time.monotonic()`.
        self._failures: dict[str, tuple[int, float]] = {}

    @property
    def is_listing(self) -> bool:
        """Whether a due tick still waits for its tenants."""
        return bool(self._fan_outs)

    def fire(self, now: datetime | None = None, *, only_listing: bool = False) -> float:
        """Fire what is due at `now`, or by the database's clock; return the seconds until more may be.

        `only_listing` limits it to the ticks that wait for their tenants.
        """
        configured = get_settings().periodic
        if not configured:
            return math.inf
        names = [name for name in configured if isinstance(name, str) and name.isprintable()]
        rows = self._fetch("periodic_ticks", names=names)
        now = now or rows[0]["clock"]
        stored = {row["name"]: row for row in rows}
        wait = math.inf
        for name, raw in configured.items():
            failures, retry_at = self._failures.get(name, (0, 0.0))
            if time.monotonic() < retry_at or (only_listing and name not in self._fan_outs):
                continue
            try:
                wait = min(wait, self._fire_entry(name, read_named(name, raw), stored.get(name), now))
            except Exception as error:  # one entry must not stop the others
                self._fan_outs.pop(name, None)
                if sqlstates.sqlstate(error) == sqlstates.LOCK_NOT_AVAILABLE:
                    failures = 0  # the entry is valid, and must fire soon after the lock is gone
                backoff = min(2**failures, _LONGEST_BACKOFF)
                self._failures[name] = failures + 1, time.monotonic() + backoff
                self._report_failure(repr(name), error)
            else:
                if name not in self._fan_outs:
                    self._failures.pop(name, None)
        return wait

    def _fire_entry(self, name: str, entry: Entry, stored: dict[str, Any] | None, now: datetime) -> float:
        """Fire the entry's latest due tick, if any, and return the seconds until it should be looked at."""
        if self._using not in entry.aliases():
            return math.inf
        start = self._open_from(name, entry, stored, now)
        fan_out = self._fan_outs.get(name)
        if fan_out is not None and fan_out.tick < start and fan_out.tenants.done():
            del self._fan_outs[name]  # another worker has fired it
            fan_out = None
        tick = fan_out.tick if fan_out else entry.schedule.latest(start, now)
        if tick is None:
            return (entry.schedule.first_from(start) - now).total_seconds()
        tenants: Tenants | None
        if fan_out is None and entry.skips(tick, now):
            tenants = None
        elif entry.tenants is None:
            tenants = [entry.tenant] if entry.database_of(entry.tenant) == self._using else []
        else:
            if fan_out is None:
                fan_out = _FanOut(tick, self._start(partial(self._list_tenants, name, entry, entry.tenants)))
                self._fan_outs[name] = fan_out
            if not fan_out.tenants.done():
                if time.monotonic() >= fan_out.report_at:
                    fan_out.report_at = math.inf
                    self._report_stall(repr(name))
                return _SOON
            tenants = fan_out.tenants.result()
        if not self._record(name, entry, tick, tenants):
            return _SOON
        self._fan_outs.pop(name, None)
        return max((entry.schedule.after(tick) - now).total_seconds(), _SOON)

    def _open_from(self, name: str, entry: Entry, stored: dict[str, Any] | None, now: datetime) -> datetime:
        """Return the earliest time at which a tick may still fire. A new schedule starts now."""
        schedule = str(entry.schedule)
        if stored is None or schedule not in json.loads(stored["schedules"]):
            (stored,) = self._fetch("periodic_register", name=name, schedule=schedule, now=now)
        seen = datetime.fromisoformat(json.loads(stored["schedules"])[schedule]).astimezone(UTC)
        last: datetime | None = stored["last_tick_at"]
        return seen if last is None else max(seen, last + INSTANT)

    def _record(self, name: str, entry: Entry, tick: datetime, tenants: Tenants | None) -> bool:
        """Record `tick` and enqueue its runs; return False if another worker has taken it.

        `tenants` is None for a tick that is skipped.
        """
        with transaction.atomic(using=self._using):
            if not self._fetch("periodic_take_tick", name=name, tick=tick):
                return False
            runs.enqueue_many((entry.run(tenant, tick) for tenant in tenants or ()), using=self._using)
        # Every database records the tick, so that a tenant that moves there does not get it again.
        if tenants or entry.database_of(entry.tenant) == self._using:
            self._report_tick(repr(name), tick, None if tenants is None else len(tenants))
        return True

    def _list_tenants(self, name: str, entry: Entry, tenants: Callable[[], Iterable[object]]) -> Tenants:
        """Return the valid ids of this database that the callable gives, each once and in its order."""
        valid: dict[str | Tenantless, None] = {}
        errors: list[Exception] = []
        try:
            with in_public_schema():
                returned = tenants()
                if isinstance(returned, (str, bytes)):
                    raise TypeError("the tenants callable must return an iterable of ids, not one id")
                listed = list(returned)
        except Exception:
            raise
        except BaseException as error:  # such as SystemExit, which must not end the worker
            raise RuntimeError(f"the tenants callable raised {type(error).__name__}") from error
        for tenant in listed:
            try:
                key: str | Tenantless = TENANTLESS if tenant is TENANTLESS else validate_tenant(tenant)
                if entry.database_of(key) == self._using:
                    valid[key] = None
            except (InvalidTenant, UnknownDatabase) as error:
                errors.append(error)
            except (LookupError, ObjectDoesNotExist) as error:
                # The map does not know this tenant. Other errors may be transient: the tick stays open.
                errors.append(InvalidTenant(f"DATABASE_FOR_TENANT raised {type(error).__name__}"))
        if errors:
            message = "Periodic task %s leaves out %d invalid tenant ids; the first: %s"
            label = repr(name)
            self.log.error("periodic_bad_tenant", message, label, len(errors), errors[0], periodic=label)
        return list(valid)

    def _report_stall(self, name: str) -> None:
        metrics.increment("tenantfair_periodic_ticks_total", result="failed")
        message = (
            "Periodic task %s has waited %g s for its tenants callable, and fires no tick until that returns"
        )
        self.log.error("periodic_stalled", message, name, _STALL_SECONDS, periodic=name)

    def _call_here(self, list_tenants: Callable[[], Tenants]) -> Future[Tenants]:
        done: Future[Tenants] = Future()
        # A query that fails must not break the transaction of a test.
        with transaction.atomic(using=self._using):
            done.set_result(list_tenants())
        return done
