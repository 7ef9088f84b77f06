"""The thread that writes the worker's row and its activity, on a connection of its own (decision 0040).

No other thread waits for it, except briefly at exit, and its failures do not affect the worker's health.
"""

from __future__ import annotations

import logging
import os
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from typing import Final
from uuid import uuid4

from django.db import Error, connections

from tenantfair import __version__
from tenantfair.core.errors import bounded
from tenantfair.db import sqlstates
from tenantfair.db.deadlines import Deadline
from tenantfair.models.monitoring import REPORT_INTERVAL
from tenantfair.monitoring import activity, workers
from tenantfair.sql import statement
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker.activity import ActivityLog
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.leases import HeldLeases
from tenantfair.worker.sessions import WorkerConnections

logger = logging.getLogger("tenantfair.worker")

_BEAT_SECONDS: Final = REPORT_INTERVAL.total_seconds()
# Between beats, a row that no longer describes the worker is written this often.
_LOOK_SECONDS: Final = 1.0
_PRUNE_SECONDS: Final = 60.0
# Well below the silence after which the worker counts as dead.
_DEADLINE_SECONDS: Final = 5.0
# Each refusal is an error in the server's log, so a role without rights tries seldom.
_DENIED_SECONDS: Final = 60.0
# How long an exit waits for the last report: a clean one, and one that leaves runs behind.
_CLEAN_EXIT_SECONDS: Final = 1.0
_HASTY_EXIT_SECONDS: Final = 0.1

Job = Callable[[], None]


class Reporter:
    """Reports from `start()` until `finish()`, and calls `on_drain_request` when the row asks for a drain."""

    def __init__(
        self,
        config: WorkerConfig,
        connections_of: WorkerConnections,
        leases: HeldLeases,
        log: ActivityLog,
        *,
        idle_threads: Callable[[], int],
        is_listening: Callable[[], bool | None],
        is_draining: Callable[[], bool],
        on_drain_request: Callable[[], None],
    ) -> None:
        self._config = config
        self._connections = connections_of
        self._leases = leases
        self._log = log
        self._idle_threads = idle_threads
        self._is_listening = is_listening
        self._is_draining = is_draining
        self._on_drain_request = on_drain_request
        self._id = uuid4()
        self._host = socket.gethostname().encode(errors="replace").decode()
        self._started_at = time.monotonic()
        self._written: workers.Status | None = None
        self._failing: set[Job] = set()
        self._denied_until: dict[Job, float] = {}
        self._woken = threading.Event()
        # The last job on the row, once the worker has ended.
        self._farewell: Job | None = None
        self._finish_by = 0.0
        self._thread = threading.Thread(target=self._run, name="tenantfair-reporter", daemon=True)

    def start(self) -> None:
        """Start the thread, which reports at once."""
        self._thread.start()

    def wake(self) -> None:
        """Have a change of the worker's state written now."""
        self._woken.set()

    def finish(self, *, is_clean: bool) -> None:
        """Store the remaining activity, delete the row if `is_clean`, and end."""
        self._farewell = self._delete_row if is_clean else self._write_row
        self._finish_by = time.monotonic() + (_CLEAN_EXIT_SECONDS if is_clean else _HASTY_EXIT_SECONDS)
        self.wake()

    def join(self) -> None:
        """Wait a moment for what `finish()` has asked for."""
        if self._thread.is_alive():
            self._thread.join(max(0.0, self._finish_by - time.monotonic()))

    def _run(self) -> None:
        with self._config.naming_database(), self._connections.own():
            beat_at = prune_at = 0.0
            while self._farewell is None:
                now = time.monotonic()
                if now >= beat_at:
                    beat_at = now + _BEAT_SECONDS
                    self._attempt(self._write_row)
                    self._log.seal()
                    self._attempt(self._store_activity)
                elif not self._failing and self._status() != self._written:
                    self._attempt(self._write_row)
                if now >= prune_at:
                    prune_at = now + _PRUNE_SECONDS
                    self._attempt(self._prune)
                self._woken.wait(min(_LOOK_SECONDS, beat_at - time.monotonic()))
                self._woken.clear()
            self._attempt(self._farewell)
            self._log.seal(is_last=True)
            self._attempt(self._store_activity)

    def _status(self) -> workers.Status:
        config = self._config
        return workers.Status(
            id=self._id,
            worker_id=config.worker_id,
            host=self._host,
            pid=os.getpid(),
            version=__version__,
            queues=None if config.queues is None else list(config.queues),
            threads=config.concurrency,
            busy=config.concurrency - min(self._leases.free, self._idle_threads()),
            run_ids=[held.lease.run_id for held in self._leases.unconcluded()],
            is_listening=self._is_listening(),
            is_draining=self._is_draining(),
        )

    def _write_row(self) -> None:
        status, uptime = self._status(), timedelta(seconds=time.monotonic() - self._started_at)
        if workers.report(status, uptime=uptime, using=self._config.using):
            self._on_drain_request()
        self._written = status

    def _delete_row(self) -> None:
        workers.delete(self._id, using=self._config.using)

    def _store_activity(self) -> None:
        while self._log.sealed:
            connections[self._config.using].ensure_connection()
            sealed_at, tally = self._log.sealed.popleft()
            age = timedelta(seconds=time.monotonic() - sealed_at)
            try:
                activity.record(tally, age=age, using=self._config.using)
            except Error as error:
                # A write whose connection was lost may have committed. Repeating it could count twice.
                if not sqlstates.is_disconnect(error):
                    self._log.sealed.appendleft((sealed_at, tally))
                raise

    def _prune(self) -> None:
        workers.prune(using=self._config.using)
        activity.prune(using=self._config.using)

    def _attempt(self, job: Job) -> None:
        if time.monotonic() < self._denied_until.get(job, 0.0):
            return
        connection = connections[self._config.using]
        try:
            with self._deadline():
                job()
        except Exception as error:  # a host's backend may raise what it likes while it connects
            state = sqlstates.sqlstate(error)
            if state == sqlstates.INSUFFICIENT_PRIVILEGE:
                self._denied(job)
            elif not self._failing:
                message = "The worker's report failed and will be repeated: %s"
                self._warn("report_failed", message, bounded(error))
            self._failing.add(job)
            # After a failover, a new connection may lead to the new primary.
            if state != sqlstates.LOCK_NOT_AVAILABLE:
                connection.close()
        else:
            self._failing.discard(job)

    def _denied(self, job: Job) -> None:
        if not self._denied_until:
            with suppress(Error), self._deadline(), connections[self._config.using].cursor() as cursor:
                cursor.execute(statement("report_grant"))
                message = "This worker may not report itself or its activity. Run as the tables' owner: %s"
                self._warn("report_not_granted", message, cursor.fetchone()[0])
        self._denied_until[job] = time.monotonic() + _DENIED_SECONDS

    def _deadline(self) -> Deadline:
        # Not `WorkerConnections.deadline()`: a stall there makes the worker unhealthy.
        connection = connections[self._config.using]
        return Deadline(lambda: connection.connection, _DEADLINE_SECONDS)

    def _warn(self, event: str, message: str, *arguments: object) -> None:
        extra = {"event": event, "worker_id": self._config.worker_id}
        log_safely(logger, logging.WARNING, message, *arguments, extra=extra)
