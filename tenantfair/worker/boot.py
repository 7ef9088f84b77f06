"""The start of a worker on one database: waits for it, verifies the schema and synchronises the policy."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import Final

from django.db import Error, InterfaceError, OperationalError

from tenantfair import policy, schema
from tenantfair.db import sqlstates
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker import preflight
from tenantfair.worker.backoff import backoff, is_logged
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.services import maintenance
from tenantfair.worker.sessions import WorkerConnections

logger = logging.getLogger("tenantfair.worker")

_LONGEST_BACKOFF: Final = 10.0
# A start that waits for a lock says so again and again. The deadline leaves room for that wait.
_BOOT_OPTIONS: Final = "-c lock_timeout=5s"
_BOOT_DEADLINE_FACTOR: Final = 4


class Boot:
    """Prepares the database for a worker: at its start, and again when a claim finds something changed.

    `on_change` is called when `is_ready` or `error` has been set.
    """

    def __init__(self, config: WorkerConfig, on_change: Callable[[], None]) -> None:
        self.config = config
        self.connections = WorkerConnections(
            config.using, config.worker_id, is_one_of_several=config.has_several
        )
        self.is_ready = False
        # Why the database does not fit the settings or the code.
        self.error: BaseException | None = None
        self._on_change = on_change
        self._abandoned = threading.Event()

    def prepare(self, *, is_start: bool = False) -> None:
        """Verify and synchronise on a connection of its own, which waits for no lock without a bound."""
        with (
            self.connections.own(server_options=_BOOT_OPTIONS),
            self.connections.deadline("schema check", factor=_BOOT_DEADLINE_FACTOR),
        ):
            schema.verify(self.config.using)
            policy.synchronize(self.config.using)
            if is_start:
                preflight.check_rights(self.config)
                maintenance.check_rights(self.config)
                preflight.check_server(self.config)

    def start(self) -> None:
        """Prepare in a thread, so that neither signals nor other databases wait for it."""
        threading.Thread(target=self._run, name="tenantfair-boot", daemon=True).start()

    def abandon(self) -> None:
        """Try no more. The thread is left where it is, which may be a connection attempt or a lock."""
        self._abandoned.set()

    def _run(self) -> None:
        """Prepare the database. One of several that does not fit is tried again until it does."""
        with self.config.naming_database():
            while not (self.is_ready or self._abandoned.is_set()):
                try:
                    self.is_ready = self._prepare_patiently()
                    self.error = None
                except BaseException as error:  # raised again in the main thread
                    if not self.config.has_several:
                        self.abandon()
                    elif str(error) != str(self.error):
                        self._log(logging.CRITICAL, "domain_unfit", "Nothing is claimed: %s", error)
                    self.error = error
                self._on_change()
                if self.error is not None:
                    self._abandoned.wait(min(self.config.interval, _LONGEST_BACKOFF))

    def _prepare_patiently(self) -> bool:
        """Verify and synchronise, waiting for the database; False when given up."""
        failures = 0
        while not self._abandoned.is_set():
            try:
                self.connections.probe()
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
                longest = min(self.config.interval, _LONGEST_BACKOFF)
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
        extra = {"event": event, "worker_id": self.config.worker_id}
        log_safely(logger, level, message, *arguments, extra=extra)
