"""Whether the database takes writes, as the worker's threads and its tasks find out.

After a failure the dispatcher claims nothing until a new connection can write. A task that failed because of
the outage is excused: its run goes back without costing an attempt or a retry (decision 0035).
"""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

import psycopg
from django.db import Error, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from tenantfair import metrics
from tenantfair.claim.base import Lease
from tenantfair.db import internals, sqlstates
from tenantfair.db.deadlines import Deadline
from tenantfair.runs.log_facts import about
from tenantfair.sql import load
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker.sessions import WorkerConnections

logger = logging.getLogger("tenantfair.worker")

DISPATCHER: Final = "dispatcher"
HEARTBEAT: Final = "heartbeat"
# A task can cause the outage itself, by filling the disk or crashing the server. It must not run for ever.
_MOST_EXCUSES: Final = 10
_RUNS_REMEMBERED: Final = 10_000


def read_only_error() -> psycopg.Error:
    """Return the error that stands for a session that was found to be read-only."""
    return psycopg.errors.ReadOnlySqlTransaction("it is read-only")


class Availability:
    """Collects failures of the database from all threads of one worker that use it.

    `on_renewed` is called when the heartbeat has got through after a failure, and `on_silent` when an
    attempt to connect has got no answer. `on_recovered` is called before claims go on after a failure, with
    the seconds since the last answer before it, and whether more than a connection was lost.
    """

    def __init__(
        self,
        connections_of: WorkerConnections,
        worker_id: str = "",
        on_renewed: Callable[[], None] = lambda: None,
        on_silent: Callable[[], None] = lambda: None,
        on_recovered: Callable[[float, bool], None] = lambda seconds, was_down: None,
    ) -> None:
        self._on_silent = on_silent
        self._on_renewed = on_renewed
        self._on_recovered = on_recovered
        self._connections = connections_of
        self._worker_id = worker_id
        self._lock = threading.Lock()
        self._failing: set[str] = set()
        self._announced = False
        self._disk_was_full = False
        self._last_outage = 0.0
        self._answered_at = time.monotonic()
        # The last answer before the failures that `verify()` has yet to recover from.
        self._silent_since: float | None = None
        self._excuses: Counter[UUID] = Counter()
        # Whether the dispatcher has to call `verify()` before it claims again.
        self.in_doubt = False
        # How often `verify()` has succeeded.
        self.recoveries = 0

    @property
    def is_available(self) -> bool:
        """Whether every thread that met an outage has reached the database since."""
        return not self._failing

    @property
    def allows_claims(self) -> bool:
        """Whether to claim. The heartbeat goes first, or the worker would claim its own expired leases."""
        return not self.in_doubt and HEARTBEAT not in self._failing

    def failed(self, thread: str, error: BaseException) -> None:
        """Note an error of the worker's thread `thread`; ignore it unless it is a sign of an outage."""
        if not sqlstates.is_unavailable(error):
            return
        # One lost connection is no outage yet: the next attempt to connect tells.
        is_outage = not sqlstates.is_disconnect(error)
        with self._lock:
            self._failing |= {thread, DISPATCHER}
            self._silent_since = self._silent_since or self._answered_at
            self.in_doubt = True
            self._disk_was_full |= sqlstates.sqlstate(error) == sqlstates.DISK_FULL
            is_new = is_outage and not self._announced
            if is_outage:
                self._announced, self._last_outage = True, time.monotonic()
        if is_new:
            metrics.increment("tenantfair_worker_events_total", event="outage")
            message = "The database cannot take writes; nothing is claimed until it can: %s"
            self._log(logging.ERROR, "database_unwritable", message, str(error).strip())
        if isinstance(error.__cause__, psycopg.errors.ConnectionTimeout):
            self._on_silent()

    def succeeded(self, thread: str) -> None:
        """Note that the worker's thread `thread` has done its work."""
        self._answered_at = time.monotonic()
        if thread not in self._failing:
            return
        with self._lock:
            if thread == DISPATCHER and self.in_doubt:
                return
            self._failing.discard(thread)
            is_over = self._announced and not self._failing
            self._announced &= not is_over
        if thread == HEARTBEAT:
            self._on_renewed()
        if is_over:
            self._log(logging.INFO, "database_writable", "The database takes writes again")

    def verify(self) -> None:
        """Replace this thread's connection, and raise `django.db.Error` unless the new one can write.

        The tasks' connections are older than the failure, so they are given up too.
        """
        self.in_doubt = False
        connection = connections[self._connections.alias]
        try:
            connection.close()
            self._probe(connection, needs_space=self._disk_was_full)
            if (since := self._silent_since) is not None:
                self._on_recovered(time.monotonic() - since, self._last_outage > since)
        except BaseException:
            self.in_doubt = True
            raise
        self._answered_at, self._silent_since = time.monotonic(), None
        self._disk_was_full = False
        self.recoveries += 1
        for alias in connections:
            if _address(connections[alias]) == _address(connection):
                internals.discard_pool(connections[alias])

    def require_writable(self) -> None:
        """Raise `django.db.Error` if this thread's session has become read-only; free while it has not."""
        connection: Any = connections[self._connections.alias]
        if connection.connection is None:
            return
        # The server reports both whenever they change. A pooler may repeat old values, so they are a hint.
        reported = connection.connection.info.parameter_status
        if "on" in (reported("default_transaction_read_only"), reported("in_hot_standby")):
            self._probe(connection, needs_space=False)

    def excuses(self, lease: Lease, began: float, error: BaseException) -> bool:
        """Return whether the attempt that began at `began` raised `error` because of an outage.

        Call it in the task's thread. A task can provoke the same errors from a healthy database, so there has
        to be other evidence. Without any, a lost connection or a full disk is excused once.
        """
        signs = [found for found in sqlstates.driver_errors(error) if sqlstates.is_unavailable(found)]
        if not signs:
            return False
        disk_full = any(sign.sqlstate == sqlstates.DISK_FULL for sign in signs)
        if self._last_outage >= began or self._is_down(disk_full) or self._task_session_is_stale():
            allowed = _MOST_EXCUSES
        else:
            allowed = int(disk_full or any(map(sqlstates.is_disconnect, signs)))
        with self._lock:
            if self._excuses[lease.run_id] >= allowed:
                return False
            self._excuses[lease.run_id] += 1
            if len(self._excuses) > _RUNS_REMEMBERED:
                del self._excuses[next(iter(self._excuses))]
            self._failing.add(DISPATCHER)
            self.in_doubt = True
        log_safely(
            logger,
            logging.WARNING,
            "Run %s failed because of the database (%s); the attempt does not count as a failure",
            lease.run_id,
            type(signs[0]).__name__,
            extra=about("attempt_excused", lease, self._worker_id),
        )
        return True

    def _is_down(self, disk_full: bool) -> bool:
        """Try a new connection: the worker's open ones miss what `ALTER DATABASE ... SET` has changed."""
        try:
            with self._connections.own() as connection:
                self._probe(connection, needs_space=disk_full)
        except Exception as error:  # the host's backend may raise anything while it connects
            self.failed(DISPATCHER, error)
            return sqlstates.is_unavailable(error)
        return False

    def _task_session_is_stale(self) -> bool:
        """Return whether the task's session dates from an outage and is still read-only because of it."""
        connection: Any = connections[self._connections.alias]
        if (session := connection.connection) is None:
            return False
        with suppress(psycopg.Error), Deadline(lambda: session, self._connections.deadline_seconds):
            return all(session.execute(load("read_only")).fetchone())
        return False

    def _probe(self, connection: BaseDatabaseWrapper, *, needs_space: bool) -> None:
        with self._connections.deadline("write check"), connection.cursor() as cursor:
            cursor.execute(load("read_only"))
            is_read_only, _ = cursor.fetchone()
            if is_read_only:
                with connection.wrap_database_errors:
                    raise read_only_error()
            if not needs_space:
                return
            try:
                with transaction.atomic(using=connection.alias):
                    cursor.execute(load("needs_disk_space"))
                    transaction.set_rollback(True, using=connection.alias)
            except Error as error:
                # A role that may not create temporary tables cannot find out.
                if sqlstates.is_unavailable(error):
                    raise

    def _log(self, level: int, event: str, message: str, *arguments: object) -> None:
        log_safely(logger, level, message, *arguments, extra={"event": event, "worker_id": self._worker_id})


def _address(connection: BaseDatabaseWrapper) -> tuple[object, ...]:
    return connection.vendor, connection.settings_dict["HOST"], connection.settings_dict["PORT"]
