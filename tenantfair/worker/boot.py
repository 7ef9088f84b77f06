"""The start of a worker on one database: waits for it, verifies the schema and synchronises the policy."""

from __future__ import annotations

import logging
import threading
from concurrent.futures import Future
from typing import Final

from django.db import Error, InterfaceError, OperationalError

from tenantfair import policy, schema
from tenantfair.db import sqlstates
from tenantfair.logs import log_safely
from tenantfair.worker import preflight, timekeeper
from tenantfair.worker.backoff import backoff, is_logged
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.sessions import WorkerConnections
from tenantfair.worker.stopping import StopRequests

logger = logging.getLogger("tenantfair.worker")

_LOOK_SECONDS: Final = 1.0
_LONGEST_BACKOFF: Final = 10.0
# A start that waits for a lock says so again and again. The deadline leaves room for that wait.
_BOOT_OPTIONS: Final = "-c lock_timeout=5s"
_BOOT_DEADLINE_FACTOR: Final = 4


class Boot:
    """Prepares the database for a worker: at its start, and again when a claim finds something changed."""

    def __init__(self, config: WorkerConfig, connections_of: WorkerConnections) -> None:
        self._config = config
        self._connections = connections_of
        self._abandoned = threading.Event()

    def prepare(self, *, is_start: bool = False) -> None:
        """Verify and synchronise on a connection of its own, which waits for no lock without a bound."""
        with (
            self._connections.own(server_options=_BOOT_OPTIONS),
            self._connections.deadline("schema check", factor=_BOOT_DEADLINE_FACTOR),
        ):
            schema.verify(self._config.using)
            policy.synchronize(self._config.using)
            if is_start:
                preflight.check_rights(self._config)
                timekeeper.check_rights(self._config)
                preflight.check_server(self._config)

    def run(self, requests: StopRequests) -> bool:
        """Prepare in a thread, so that signals are obeyed whatever that waits for; False when asked to stop.

        The thread is then left where it is, which may be a connection attempt or a wait for a lock.
        """
        booted: Future[bool] = Future()

        def boot() -> None:
            try:
                booted.set_result(self._prepare_patiently())
            except BaseException as error:  # raised again in the waiting thread
                booted.set_exception(error)
            finally:
                requests.poke()

        threading.Thread(target=boot, name="tenantfair-boot", daemon=True).start()
        while not booted.done() and requests.count == 0:
            requests.wait(_LOOK_SECONDS)
        if booted.done():
            return booted.result()
        self._abandoned.set()
        self._log(
            logging.INFO, "worker_stopped", "Worker %s stopped before it had started", self._config.worker_id
        )
        return False

    def _prepare_patiently(self) -> bool:
        """Verify and synchronise, waiting for the database; False when given up."""
        failures = 0
        while not self._abandoned.is_set():
            try:
                self._connections.probe()
                self.prepare(is_start=True)
                return True
            except Error as error:
                if not isinstance(error, (OperationalError, InterfaceError)) and not sqlstates.is_unavailable(
                    error
                ):
                    raise
                failures += 1
                if is_logged(failures):
                    self._log_failure(error)
                longest = min(self._config.interval, _LONGEST_BACKOFF)
                self._abandoned.wait(backoff(failures, longest=longest))
        return False

    def _log_failure(self, error: Error) -> None:
        said, state = str(error).strip(), sqlstates.sqlstate(error)
        if state == sqlstates.LOCK_NOT_AVAILABLE:
            self._log(logging.WARNING, "boot_locked", "The start waits for another session's lock: %s", said)
        elif state in (sqlstates.READ_ONLY, sqlstates.DISK_FULL):
            self._log(logging.ERROR, "database_unwritable", "The database cannot take writes: %s", said)
        else:
            self._log(logging.WARNING, "database_away", "The database cannot be reached: %s", said)

    def _log(self, level: int, event: str, message: str, *arguments: object) -> None:
        extra = {"event": event, "worker_id": self._config.worker_id}
        log_safely(logger, level, message, *arguments, extra=extra)
