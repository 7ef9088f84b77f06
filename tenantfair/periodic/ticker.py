"""The base of the two tickers: their statements, their calls of the project's code, and their reports."""

from __future__ import annotations

import logging
import math
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from datetime import UTC, datetime
from typing import Any, Final, Generic, Protocol, TypeVar

from django.db import DataError, IntegrityError

from tenantfair import metrics
from tenantfair.core.errors import bounded, safe_error_text
from tenantfair.db import Database
from tenantfair.periodic.entries import GRACE, InvalidEntry
from tenantfair.periodic.inserting import Outcome, run_without_waiting
from tenantfair.periodic.owners import TenantMap
from tenantfair.sql import statement
from tenantfair.telemetry.logs import EventLog

logger = logging.getLogger("tenantfair.worker")

T = TypeVar("T")

# How soon to look again at a call that has not returned, or at what another session has locked.
SOON: Final = 0.1
# How long a step waits for the calls that it has just started. Most return sooner.
PATIENCE: Final = 0.05
_STALL_SECONDS: Final = 60.0
_ERROR_BYTES: Final = 1024


class Start(Protocol):
    """Starts a function that may take long. It is delayed only by others of the same `lane`."""

    def __call__(self, lane: str, function: Callable[[], T], /) -> Future[T]: ...


class Call(Generic[T]):
    """A function that was started for the periodic task `name`."""

    def __init__(self, name: str, future: Future[T]) -> None:
        self.name = name
        self.future = future
        self.report_at = time.monotonic() + _STALL_SECONDS
        self.is_collected = False

    def result(self) -> T:
        """Return what the function has returned, or raise its error."""
        self.is_collected = True
        return self.future.result()


class Ticker:
    """Fires periodic tasks on the database `using`, and logs with the id of one worker.

    The project's code and other databases are called through `start`, by default in this thread.
    """

    def __init__(self, using: str, *, worker_id: str = "", start: Start | None = None) -> None:
        self._using = using
        self._database = Database(using)
        self._start: Start = start or self._call_here
        self._map = TenantMap()
        self.log = EventLog(logger, worker_id=worker_id)
        # The first and the last look since the last outage.
        self._watching_since = self._looked_at = datetime.min.replace(tzinfo=UTC)

    def _look(self, now: datetime) -> None:
        """Note a look at the ticks. A tick is missed only if nobody looks, not if others are fired first."""
        if now - self._looked_at > GRACE:
            self._watching_since = now
        self._looked_at = now

    def _fetch(self, name: str, /, **params: Any) -> list[dict[str, Any]]:
        """Run a statement and return its rows, with aware times.

        The statements return times in UTC without a zone, because Django drops the zone when USE_TZ is off.
        """
        return list(map(with_aware_times, self._database.dicts(name, params)))

    def _fetch_alone(self, name: str, /, **params: Any) -> list[dict[str, Any]]:
        """Do what `_fetch()` does, in a transaction of its own that waits for no lock."""
        return list(map(with_aware_times, run_without_waiting(self._database, statement(name), params)))

    def _call_here(self, lane: str, function: Callable[[], T], /) -> Future[T]:
        future: Future[T] = Future()

        def call() -> T:
            # A query that fails must not break the transaction of a test.
            with self._database.savepoint():
                return function()

        fulfil(future, call)
        return future

    def _has_returned(self, call: Call[Any]) -> bool:
        """Return whether `call` has returned, and report it once if that takes long."""
        if not call.future.done() and time.monotonic() >= call.report_at:
            call.report_at = math.inf
            metrics.increment("tenantfair_periodic_ticks_total", result="failed")
            message = (
                "Periodic task %s has waited %g s for its tenants callable, the map of tenants,"
                " its key function or another database, and fires no tick until that returns"
            )
            self.log.error("periodic_stalled", message, call.name, _STALL_SECONDS, periodic=call.name)
        return call.future.done()

    def _report_runs(self, name: str, outcomes: Sequence[Outcome]) -> None:
        """Count committed outcomes, and report those that need an operator."""
        counts = Counter(outcome.result for outcome in outcomes if outcome.is_final)
        for result, count in counts.items():
            metrics.increment("tenantfair_periodic_runs_total", count, result=result)
        if blocked := [outcome.holder for outcome in outcomes if outcome.result == "blocked"]:
            message = (
                "Periodic task %s gives %d tenants no run, because a poisoned run has the unique key."
                " Retry or cancel those runs; the first is %s"
            )
            self.log.error("periodic_blocked", message, name, len(blocked), blocked[0], periodic=name)
        if errors := [each.error for each in outcomes if each.result == "failed" and each.error]:
            self._report_failure(name, errors[0])

    def _report_tick(self, name: str, tick: datetime, counts: Counter[str]) -> None:
        """Report a tick that has ended, with the number of runs of each result."""
        result = next(
            (each for each in ("blocked", "full", "absorbed") if counts[each] and not counts["new"]), "fired"
        )
        metrics.increment("tenantfair_periodic_ticks_total", result=result)
        message = "Periodic task %s fired its tick of %s: %d runs"
        numbers = [counts["new"]]
        if taken := counts["absorbed"] + counts["blocked"]:
            message += ", and %d left out because their unique key is taken"
            numbers.append(taken)
        self.log.info("periodic_fired", message, name, tick, *numbers, periodic=name)
        if counts["full"]:
            message = "Periodic task %s skipped its tick of %s for %d tenants whose backlog is full"
            self.log.warning("periodic_backlog_full", message, name, tick, counts["full"], periodic=name)

    def _report_skip(self, name: str, tick: datetime) -> None:
        metrics.increment("tenantfair_periodic_ticks_total", result="skipped")
        message = "Periodic task %s skipped its missed tick of %s"
        self.log.warning("periodic_skipped", message, name, tick, periodic=name)

    def _report_busy(self, name: str, tick: datetime | None, tenants: int) -> None:
        message = "Periodic task %s owes its tick of %s to %d tenants, and tries again until its next tick"
        self.log.warning("periodic_busy", message, name, tick, tenants, periodic=name)

    def _report_failure(self, name: str, error: BaseException) -> None:
        metrics.increment("tenantfair_periodic_ticks_total", result="failed")
        # PostgreSQL quotes a row that it refuses, with its arguments.
        cause = None if isinstance(error, (InvalidEntry, IntegrityError, DataError)) else bounded(error)
        message = "Periodic task %s cannot be fired and will be tried again: %s"
        self.log.error("periodic_failed", message, name, summary(error), exc_info=cause, periodic=name)


def fulfil(future: Future[T], function: Callable[[], T]) -> None:
    """Call `function`, and set what it returns or raises on `future`."""
    try:
        future.set_result(function())
    except Exception as error:  # raised again by `future.result()`
        future.set_exception(error)
    except BaseException as error:  # such as SystemExit, which must not end the worker
        future.set_exception(RuntimeError(f"the project's code raised {type(error).__name__}"))


def summary(error: BaseException) -> str:
    """Describe an error without text from the project's code or the database, which may quote payloads."""
    return str(error) if isinstance(error, InvalidEntry) else type(error).__name__


def stored_error(error: BaseException) -> str:
    """Return the value of a column `last_error`."""
    return safe_error_text(summary(error), _ERROR_BYTES)


def with_aware_times(row: dict[str, Any]) -> dict[str, Any]:
    """Return `row` with its times marked as UTC."""
    return row | {name: at.replace(tzinfo=UTC) for name, at in row.items() if isinstance(at, datetime)}
