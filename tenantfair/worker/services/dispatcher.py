"""Decides when to claim and how many runs, in its own thread. One claim is in flight at a time.

A poll first runs the idle check, then claims for all free threads. It repeats until the threads are busy,
nothing is left, or locks block a whole lap. For 250 ms after a filled call it skips the idle check, and waits
up to 2 ms for threads whose outcomes are being stored, so that one call serves them all.

Then it sleeps for a random part of the poll interval, or until the next scheduled run or token is due. A
freed thread or a notification ends the sleep, and any number of them during a poll cause one more poll. After
a failure it backs off, for the poll interval at most.
"""

from __future__ import annotations

import logging
import random
import sys
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

from django.db import Error, connections

from tenantfair import metrics
from tenantfair.claim.base import ClaimBatch, Lease, Poisoned
from tenantfair.db import sqlstates
from tenantfair.exceptions import (
    ClaimUnavailable,
    ConfigurationError,
    InactiveEngine,
    SchemaMismatch,
    TenantFairError,
)
from tenantfair.runs.log_facts import report_poisoned
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker.availability import DISPATCHER, Availability, read_only_error
from tenantfair.worker.backoff import backoff, is_logged
from tenantfair.worker.calls import Calls
from tenantfair.worker.sessions import WorkerConnections
from tenantfair.worker.threads import ThreadPool, ThreadShare

logger = logging.getLogger("tenantfair.worker")

_LARGEST_DEMAND: Final = 256
_GATHER_SECONDS: Final = 0.002
_LONGEST_BACKOFF: Final = 10.0
_BEAT_SECONDS: Final = 5.0
_ALARM_SECONDS: Final = 5.0
# Refusals that settings and the policy row explain.
_POLICY_REASONS: Final = frozenset({"not_initialized", "inactive_engine", "malformed_policy"})


class _Pause(Exception):
    """Claiming on is of no use: a lease was given back at once, or the database does not fit."""


class Dispatcher:
    """Claims for the `free()` threads that `threads` lets it reserve, and hands the leases to `launch`.

    `soon()` says how many more are about to be free. `launch` also gets the time of the claim, and returns
    how many were started; it has given the others back. `give_back` gets leases for which no thread is left.
    `prepare` verifies the schema and synchronises the policy, when a claim says that these have changed. What
    it raises is `fatal`: `on_unfit` is called, and nothing is claimed until `prepare` succeeds.
    `on_idle` gets the start time of each poll that finds nothing while `busy()` is False.
    """

    def __init__(
        self,
        *,
        connections_of: WorkerConnections,
        free: Callable[[], int],
        busy: Callable[[], bool],
        launch: Callable[[Sequence[Lease], float], int],
        prepare: Callable[[], None],
        interval: float,
        threads: ThreadPool | None = None,
        give_back: Callable[[Sequence[Lease]], None] = lambda leases: None,
        on_idle: Callable[[float], None] | None = None,
        on_unfit: Callable[[], None] | None = None,
        soon: Callable[[], int] = lambda: 0,
        availability: Availability | None = None,
        queues: Sequence[str] | None = None,
        reserve: int = 0,
        worker_id: str = "",
        report: Callable[..., None] = lambda event, **_: None,
        on_poisoned: Callable[[Poisoned], None] = lambda run: None,
    ) -> None:
        self._connections = connections_of
        self._availability = availability or Availability(connections_of, worker_id)
        self._free = free
        self._soon = soon
        self._busy = busy
        self._launch = launch
        self._prepare = prepare
        self._interval = interval
        self.threads = ThreadShare(threads or ThreadPool(sys.maxsize), self.request)
        self._give_back = give_back
        self._on_idle = on_idle
        self._on_unfit = on_unfit or self.stop
        self._worker_id = worker_id
        self._report = report
        self._on_poisoned = on_poisoned
        self._changed = threading.Condition()
        self._requested = False
        self._stopping = False
        self._calls = Calls(
            connections_of.alias, lambda: connections_of.deadline(DISPATCHER), queues=queues, reserve=reserve
        )
        # When the next poll may begin if one is requested, and when it begins anyway.
        self._earliest = self._latest = 0.0
        self._failures = 0
        self._refused_since: float | None = None
        self._alarmed = False
        # Whether the last poll ended in an error, or claims have been refused for long.
        self.failing = False
        self.fatal: TenantFairError | None = None
        self.beat = time.monotonic()

    def request(self) -> None:
        """Ask for a poll; returns at once."""
        with self._changed:
            self._requested = True
            self._changed.notify()

    def stop(self) -> None:
        """Claim no more. A claim in flight comes back to `launch`."""
        with self._changed:
            self._stopping = True
            self._changed.notify()

    @property
    def stopping(self) -> bool:
        """Whether no further lease may be started."""
        return self._stopping

    def run(self) -> None:
        """Poll until `stop()`, or until the pool's limit of tasks is reached."""
        with self._connections.own():
            while self._wait():
                self._poll_safely()

    def _wait(self) -> bool:
        """Wait for the next poll; False when there is none."""
        with self._changed:
            while not self._stopping:
                now = time.monotonic()
                if self._failures == 0:
                    # No query is pending and the last one succeeded, so the dispatcher is healthy.
                    self.beat = now
                due = self._earliest if self._requested else self._latest
                if now >= due:
                    self._requested = False
                    return True
                self._changed.wait(min(due - now, _BEAT_SECONDS))
            return False

    def _poll_safely(self) -> None:
        try:
            self._poll_or_back_off()
        except Exception:  # the top of the thread's loop: a worker that no longer claims must not look alive
            self.failing = True
            self._back_off()
            if is_logged(self._failures):
                self._log(logging.CRITICAL, "dispatcher_failed", "The dispatcher failed", exc_info=True)
        finally:
            self.threads.release()

    def _poll_or_back_off(self) -> None:
        try:
            answered = self._poll()
        except _Pause:
            self._back_off()
        except SchemaMismatch as error:
            self._give_up(error)
            self._back_off()
        except ClaimUnavailable as refusal:
            self._refused(refusal)
        except Error as error:
            self._failed(error)
        else:
            self._latest = min(self._latest, self.threads.look_at)
            if answered:
                self._failures = 0
                self._refused_since = None
                self._alarmed = self.failing = False
                self._availability.succeeded(DISPATCHER)

    def _demand(self) -> int:
        may_claim = not self._stopping and self._availability.allows_claims
        return self.threads.reserve(self._free() if may_claim else 0, _LARGEST_DEMAND)

    def _gathered_demand(self) -> int:
        """Return the demand; while there is more work, with the threads that are just about to be free."""
        deadline = min(self._calls.more_until, time.monotonic() + _GATHER_SECONDS)
        with self._changed:
            while not self._stopping and self._soon() > 0 and (left := deadline - time.monotonic()) > 0:
                self._changed.wait(left)
        return self._demand()

    def _poll(self) -> bool:
        """Claim what there is for the free threads; return whether the database was asked."""
        self._regular_pause()
        if verifies := self._availability.in_doubt:
            self._availability.verify()
            self.beat = time.monotonic()
        if self.fatal is not None and not self._check_again():
            raise _Pause
        began, may_end = time.monotonic(), self._on_idle is not None and not self._busy()
        if self._demand() == 0:
            return verifies
        metrics.increment("tenantfair_worker_events_total", event="poll")
        if lost := self._calls.sweep():
            self._log(logging.WARNING, "wakeups_lost", "The sweep woke %d parked tenants that had work", lost)
        granted = self._claim_a_lap()
        self.threads.release()
        if not granted and not self.threads.is_waiting:
            self._availability.require_writable()
            metrics.increment("tenantfair_worker_events_total", event="idle")
            self._regular_pause()
            if self._on_idle and may_end and not self._requested and self._availability.allows_claims:
                self._on_idle(began)
        self._latest = min(self._latest, self._calls.due_at)
        return True

    def _claim_a_lap(self) -> bool:
        """Claim until threads or ring are used up; return whether anything was granted."""
        # Where the walk ends: a lap after where the first of its calls began.
        end: tuple[int, int] | None = None
        granted = False
        asks = True
        while (demand := self._gathered_demand()) > 0:
            batch = self._calls.claim(demand, asks=asks, spare=self.threads.spare)
            self.beat = time.monotonic()
            if batch is None:
                break
            asks = False
            granted = granted or batch.call.outcomes > 0
            self._start(batch, self._calls.asked_at)
            if batch.call.outcomes >= demand:
                # Filled: poisoned runs have left threads free, or tasks have ended. A new walk begins.
                end = None
                continue
            if end is None:
                laps, cursor = batch.call.before
                end = (laps + 1, cursor)
            if batch.call.exhausted or (batch.call.was_blocked and batch.call.after >= end):
                break
        return granted

    def _start(self, batch: ClaimBatch, asked_at: float) -> None:
        """Launch what was granted; `_Pause` when one of the leases could not be started."""
        for run in batch.poisoned:
            report_poisoned(logger, run, self._worker_id)
            self._on_poisoned(run)
            self._report("run_poisoned", run=run)
        taken = self.threads.take(len(batch.leases))
        started = self._launch(batch.leases[:taken], asked_at)
        self.threads.count_starts(taken, started)
        if taken < len(batch.leases):
            self._give_back(batch.leases[taken:])
        if self.threads.pool.tasks_left == 0:
            self.stop()
        if started < taken:
            raise _Pause

    def _regular_pause(self) -> None:
        """Wait a random part of the interval."""
        pause = self._interval * (1.0 - random.random())  # noqa: S311 - jitter, in (0, interval]
        self._earliest = 0.0
        self._latest = time.monotonic() + pause

    def _back_off(self) -> None:
        """Wait longer with each failure in a row, up to the interval; requests do not shorten it."""
        self._failures += 1
        pause = backoff(self._failures, longest=min(self._interval, _LONGEST_BACKOFF))
        self._earliest = self._latest = time.monotonic() + pause

    def _refused(self, refusal: ClaimUnavailable) -> None:
        # A refusal shows that the database is reachable.
        self.beat = now = time.monotonic()
        self._refused_since = self._refused_since or now
        if refusal.reason == "unsupported_isolation":
            self._give_up(
                ConfigurationError(
                    f"sessions of database {self._connections.alias!r} begin at an isolation level other than"
                    " READ COMMITTED, and what is in between lets no session choose. Run: ALTER ROLE ... SET"
                    " default_transaction_isolation = 'read committed'"
                )
            )
        elif refusal.reason in _POLICY_REASONS:
            self._log(logging.WARNING, "claim_refused", "Claims are refused: %s", refusal.reason)
            self._check_again()
        elif refusal.reason == "read_only_transaction":
            self._availability.failed(DISPATCHER, read_only_error())
        if now - self._refused_since > _ALARM_SECONDS and not self._alarmed:
            self._alarmed = self.failing = True
            self._log(
                logging.ERROR,
                "claims_refused",
                "Claims have been refused for more than %d s: %s",
                _ALARM_SECONDS,
                refusal.reason,
            )
        self._back_off()

    def _failed(self, error: Error) -> None:
        metrics.increment("tenantfair_worker_events_total", event="claim_error")
        self.failing = True
        self._availability.failed(DISPATCHER, error)
        if is_logged(self._failures + 1):
            self._log(logging.WARNING, "claim_failed", "A claim failed: %s", str(error).strip())
        self._connections.unprepare(error)
        connections[self._connections.alias].close()
        if sqlstates.sqlstate(error) in sqlstates.SCHEMA_CHANGED:
            self._check_again()
        self._back_off()

    def _check_again(self) -> bool:
        try:
            self._prepare()
        except (ConfigurationError, InactiveEngine, SchemaMismatch) as error:
            self._give_up(error)
        except Error as error:
            self._log(logging.WARNING, "verify_failed", "The schema cannot be verified now: %s", error)
        else:
            self.fatal = None
            return True
        return False

    def _give_up(self, error: TenantFairError) -> None:
        # Log it now with its remedy, because running tasks may take long or be cut off.
        if self.fatal is None:
            self._log(logging.CRITICAL, "domain_unfit", "No more is claimed: %s", error)
        self.fatal = error
        self._on_unfit()

    def _log(
        self, level: int, event: str, message: str, *arguments: object, exc_info: bool | None = None
    ) -> None:
        extra = {"event": event, "worker_id": self._worker_id}
        log_safely(logger, level, message, *arguments, exc_info=exc_info, extra=extra)
