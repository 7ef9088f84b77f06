"""The thread that fires periodic tasks, forwards, prunes and surveys, on a connection of its own."""

from __future__ import annotations

import logging
import math
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from typing import Final, TypeVar

from django.db import connections

from tenantfair.core.errors import bounded
from tenantfair.db.deadlines import Deadline
from tenantfair.exceptions import ConfigurationError
from tenantfair.monitoring import survey
from tenantfair.periodic import RowTicker, SettingsTicker
from tenantfair.sql import load
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker.availability import read_only_error
from tenantfair.worker.backoff import is_logged
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.forwarder import Forwarder
from tenantfair.worker.retention import Retention
from tenantfair.worker.sessions import WorkerConnections

logger = logging.getLogger("tenantfair.worker")

T = TypeVar("T")

# However long the poll interval is, a new row is found well before its first tick counts as missed.
_LONGEST_PAUSE: Final = 5.0
_BATCH_PAUSE: Final = 0.02
# Far above the other threads' deadline, because a large fan-out is one transaction.
_DEADLINE_SECONDS: Final = 120.0
# How long after the worker's start, or after a failed step, the survey goes on.
_SURVEY_DELAY: Final = 10.0
_JOBS: Final = {
    "_prune": "Pruning",
    "_survey": "Surveying the tenants",
    "_forward": "Forwarding runs",
    "_begin_forwarding": "Forwarding runs",
    "_collect": "Forwarding runs",
}


def check_rights(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` with the GRANT statements that PERIODIC and RETENTION need and lack."""
    missing = _missing_grants(config.using)
    for key, is_used in (("PERIODIC", config.settings.periodic), ("RETENTION", config.settings.retention)):
        if is_used and key in missing:
            raise ConfigurationError(
                f"the database role lacks rights that {key} needs. Run as the tables' owner: {missing[key]}"
            )


def _missing_grants(alias: str) -> dict[str, str]:
    with connections[alias].cursor() as cursor:
        cursor.execute(load("periodic_rights"))
        return dict(cursor.fetchall())


class Timekeeper:
    """Fires ticks and prunes until it is stopped. No failure of it stops the worker or its claims.

    In a worker that ends when idle, it does what is due at the start and then calls `on_done`.
    """

    def __init__(
        self, config: WorkerConfig, connections_of: WorkerConnections, *, on_done: Callable[[], None]
    ) -> None:
        self._config = config
        self._connections = connections_of
        self._on_done = on_done
        self._entries = SettingsTicker(config.using, worker_id=config.worker_id, start=_in_thread)
        self._rows = RowTicker(config.using, worker_id=config.worker_id)
        self._retention = Retention(config.using)
        self._forwarder = Forwarder(connections_of, start=_in_thread)
        self._may_fire_rows: bool | None = None
        self._may_survey: bool | None = None
        self._survey_at = time.monotonic() + _SURVEY_DELAY
        self._is_read_only = False
        self._failures: Counter[str] = Counter()
        self._stopped = threading.Event()
        self._woken = threading.Event()
        # Whether a worker that ends when idle has to wait for this thread.
        self.is_busy = config.until_idle

    def run(self) -> None:
        """Work until `stop()`."""
        try:
            with self._connections.own():
                if self._config.until_idle:
                    self._catch_up()
                    while self._rest():
                        self._forward_all()
                while not self._stopped.is_set():
                    self._attempt(self._check_connection)
                    # Entries that failed on a read-only session would back off beyond the end of the outage.
                    steps = (self._fire_entries, self._fire_rows, self._forward, self._prune, self._survey)
                    waits = map(self._attempt, () if self._is_read_only else steps)
                    self._stopped.wait(min(*waits, self._config.interval, _LONGEST_PAUSE))
        finally:
            # The host's receivers of deletions may have used other aliases.
            connections.close_all()

    def stop(self) -> None:
        """Start nothing more. A transaction under way commits or is rolled back as a whole."""
        self._stopped.set()
        self._woken.set()

    def forward_again(self) -> None:
        """In a worker that ends when idle, forward runs once more and then call `on_done` again."""
        self.is_busy = True
        self._woken.set()

    def _rest(self) -> bool:
        """Report that all is done, and return whether `forward_again()` was called before `stop()`."""
        self._woken.clear()
        self.is_busy = False
        self._on_done()
        if not self._stopped.is_set():
            self._woken.wait()
        return not self._stopped.is_set()

    def _catch_up(self) -> None:
        self._attempt(self._fire_entries)
        while self._attempt(self._fire_rows) == 0 and not self._stopped.is_set():
            pass
        while self._entries.is_listing and not self._stopped.wait(_BATCH_PAUSE):
            if self._attempt(self._finish_entries) == math.inf:
                break
        self._forward_all()
        wait = self._attempt(self._prune)
        while self._retention.is_pruning and not self._stopped.wait(wait):
            wait = self._attempt(self._prune)

    def _forward_all(self) -> None:
        self._attempt(self._begin_forwarding)
        while self._forwarder.is_sending and not self._stopped.wait(_BATCH_PAUSE):
            self._attempt(self._collect)

    def _check_connection(self) -> float:
        """Fail on a read-only connection, and on a deaf one sooner than the long deadline of a tick would."""
        self._is_read_only = False
        with self._connections.deadline("timekeeper"), connections[self._config.using].cursor() as cursor:
            cursor.execute(load("read_only"))
            self._is_read_only, _ = cursor.fetchone()
        if self._is_read_only:
            raise read_only_error()
        return math.inf

    def _fire_entries(self) -> float:
        return self._entries.fire()

    def _finish_entries(self) -> float:
        return self._entries.fire(only_listing=True)

    def _fire_rows(self) -> float:
        if self._may_fire_rows is None:
            grant = _missing_grants(self._config.using).get("PeriodicTask")
            self._may_fire_rows = grant is None
            if grant is not None:
                message = "This worker does not fire PeriodicTask rows. To use them, restart it after: %s"
                self._log(logging.INFO, "periodic_not_granted", message, grant)
        return self._rows.fire() if self._may_fire_rows else math.inf

    def _forward(self) -> float:
        return self._forwarder.step()

    def _begin_forwarding(self) -> float:
        self._forwarder.begin()
        return math.inf

    def _collect(self) -> float:
        self._forwarder.collect()
        return math.inf

    def _prune(self) -> float:
        return self._retention.step()

    def _survey(self) -> float:
        if time.monotonic() >= self._survey_at:
            # Set first, so that an error delays the next step.
            self._survey_at = time.monotonic() + _SURVEY_DELAY
            if self._may_survey is None:
                grant = _missing_grants(self._config.using).get("survey")
                self._may_survey = grant is None
                if grant is not None:
                    message = "This worker does not survey the tenants. To let it, restart it after: %s"
                    self._log(logging.INFO, "survey_not_granted", message, grant)
            rest = survey.step(self._config.using) if self._may_survey else math.inf
            self._survey_at = time.monotonic() + rest
        return self._survey_at - time.monotonic()

    def _attempt(self, step: Callable[[], float]) -> float:
        """Return the seconds that `step` asks to wait, or infinity if it fails."""
        connection = connections[self._config.using]
        job = _JOBS.get(step.__name__, "Firing periodic tasks")
        try:
            with Deadline(lambda: connection.connection, _DEADLINE_SECONDS):
                wait = step()
        except Exception as error:  # the database, or the host's receivers of deletions
            connection.close()
            self._failures[step.__name__] += 1
            if is_logged(self._failures[step.__name__]):
                message = "%s failed and will be tried again: %s"
                self._log(logging.WARNING, "timekeeper_failed", message, job, bounded(error))
            return math.inf
        del self._failures[step.__name__]
        return wait

    def _log(self, level: int, event: str, message: str, *arguments: object) -> None:
        extra = {"event": event, "worker_id": self._config.worker_id}
        log_safely(logger, level, message, *arguments, extra=extra)


def _in_thread(call: Callable[[], T]) -> Future[T]:
    """Start a `tenants` callable or a forwarding round in a thread, where it delays no other step."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            try:
                result = call()
            finally:
                connections.close_all()
        except BaseException as error:  # handed on to the ticker
            future.set_exception(error)
        else:
            future.set_result(result)

    # A daemon, unlike the threads of an executor: a callable that hangs must not keep the process alive.
    threading.Thread(target=run, name="tenantfair-tenants", daemon=True).start()
    return future
