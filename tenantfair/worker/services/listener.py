"""Wakes the dispatcher when workers are notified; the worker is complete without it.

LISTEN belongs to a session, so it has a connection of its own that no pool and no other thread ever sees. It
is tried first: behind a pooler LISTEN succeeds and nothing ever arrives, which is said once, and then polling
alone carries the worker. The trial has a channel of its own, since what has been asked of a pooler's session
stays with whoever gets it next; for the same reason there are few more. They are for a server that was only
slow, as while many workers start together.

Silence is normal on this connection, so LISTEN is repeated twice per heartbeat to see that it still answers.
"""

from __future__ import annotations

import logging
import random
import secrets
import selectors
import socket
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Any, Final, LiteralString

import psycopg
from django.db import Error
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import sql

from tenantfair import metrics
from tenantfair.db import dedicated
from tenantfair.db.wakeups import CHANNEL_SQL
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker.backoff import backoff, is_logged
from tenantfair.worker.sessions import WorkerConnections

logger = logging.getLogger("tenantfair.worker")

_TRIAL_STEP_SECONDS: Final = 0.25
_TRIAL_SECONDS: Final = 5.0
# How long to only poll after each failed trial. After the last, the listener gives up.
_DEAF_SECONDS: Final = (60.0, 600.0, 3600.0)
_LONGEST_BACKOFF: Final = 30.0


class Listener:
    """Calls `on_wakeup` for each notification of the domain whose payload is empty.

    It listens on `alias`, by default the worker's own.
    """

    def __init__(
        self,
        *,
        connections_of: WorkerConnections,
        on_wakeup: Callable[[], None],
        worker_id: str,
        alias: str | None = None,
        poll_interval: float = _LONGEST_BACKOFF,
    ) -> None:
        self._connections = connections_of
        self.alias = alias or connections_of.alias
        self._longest_pause = min(poll_interval, _LONGEST_BACKOFF)
        self._on_wakeup = on_wakeup
        self._worker_id = worker_id
        self._stopping = threading.Event()
        # Watched together with the connection, so that `stop()` ends the wait.
        self._alarm: socket.socket | None = None
        self._failures = 0
        self._deaf_trials = 0
        # Set once notifications have been seen to arrive; cleared while they do not.
        self.hears = threading.Event()

    def stop(self) -> None:
        """Let `run()` end."""
        self._stopping.set()
        alarm = self._alarm
        if alarm is not None:
            with suppress(OSError):  # it has ended just now
                alarm.shutdown(socket.SHUT_RDWR)

    def run(self) -> None:
        """Listen until `stop()`, connecting again whenever the connection is lost."""
        self._alarm, ears = socket.socketpair()
        with self._alarm, ears:
            self._listen_again_and_again(ears)

    def _listen_again_and_again(self, ears: socket.socket) -> None:
        while not self._stopping.is_set():
            try:
                if not self._listen(ears) and not self._try_later():
                    return
            # The top of the thread's loop: any error may be transient, so it is retried.
            except Exception as error:
                self._lost(error)
                self._stopping.wait(backoff(self._failures, longest=self._longest_pause))
            finally:
                self.hears.clear()

    def _listen(self, ears: socket.socket) -> bool:
        """Listen on one connection until `stop()`; False when nothing arrives on it."""
        with self._connections.own(self.alias) as connection:
            with self._deadline(connection):
                session = dedicated.open_session(connection)
                (channel,) = session.execute(CHANNEL_SQL).fetchone()
            if channel is None:
                raise psycopg.OperationalError("the search path leads to no run table")
            if not self._hears(connection):
                return False
            self._execute(connection, "LISTEN", channel)
            self._failures = self._deaf_trials = 0
            self.hears.set()
            # For whatever was sent while this worker did not listen.
            self._on_wakeup()
            with selectors.DefaultSelector() as selector:
                selector.register(session, selectors.EVENT_READ)
                selector.register(ears, selectors.EVENT_READ)
                while not self._stopping.is_set():
                    if not selector.select(self._connections.deadline_seconds / 2):
                        self._execute(connection, "LISTEN", channel)
                    self._hear(session)
        return True

    def _execute(self, connection: BaseDatabaseWrapper, command: LiteralString, channel: str) -> None:
        session: Any = connection.connection
        with self._deadline(connection):
            session.execute(sql.SQL(command + " {}").format(sql.Identifier(channel)), prepare=False)

    def _deadline(self, connection: BaseDatabaseWrapper) -> AbstractContextManager[None]:
        return self._connections.deadline("listener", factor=0.5, connection=connection)

    def _try_later(self) -> bool:
        """Wait for the next trial; False when there is none."""
        if self._deaf_trials == len(_DEAF_SECONDS):
            return False
        pause = _DEAF_SECONDS[self._deaf_trials]
        self._deaf_trials += 1
        self._stopping.wait(pause * random.uniform(0.5, 1.0))  # noqa: S311 - jitter
        return True

    def _hear(self, session: psycopg.Connection[Any]) -> None:
        """Read the pending notifications without blocking. Any number of them is one wake-up."""
        if "" in [notification.payload for notification in session.notifies(timeout=0)]:
            metrics.increment("tenantfair_worker_events_total", event="wakeup")
            self._on_wakeup()

    def _hears(self, connection: BaseDatabaseWrapper) -> bool:
        """Return whether a notification reaches this connection while it is idle, as real ones have to."""
        session: Any = connection.connection
        channel = f"tenantfair_trial_{secrets.token_hex(8)}"
        self._execute(connection, "LISTEN", channel)
        # Sent from another session, since one's own would come with the answer through any pooler; and on the
        # worker's alias, so that a LISTEN_DATABASE that leads to another database fails the trial.
        with self._connections.own() as sender, self._deadline(sender), sender.cursor() as cursor:
            cursor.execute("SELECT pg_notify(%s::text, '')", [channel])
        deadline = time.monotonic() + _TRIAL_SECONDS
        heard = False
        while not heard and not self._stopping.is_set() and time.monotonic() < deadline:
            # The generator has the connection to itself until it is used up.
            arrived = list(session.notifies(timeout=_TRIAL_STEP_SECONDS, stop_after=1))
            heard = channel in {notification.channel for notification in arrived}
        # Raises if the connection is dead, which must not be taken for a pooler.
        self._execute(connection, "UNLISTEN", channel)
        if heard:
            return True
        if not self._stopping.is_set() and self._deaf_trials == 0:
            log_safely(
                logger,
                logging.WARNING,
                "Notifications do not arrive, as behind a pooler in transaction mode; polling goes on."
                " TENANTFAIR['LISTEN_DATABASE'] can name an alias with a direct connection to the same"
                " database",
                extra={"event": "listener_deaf", "worker_id": self._worker_id},
            )
        return False

    def _lost(self, error: Exception) -> None:
        self._failures += 1
        metrics.increment("tenantfair_worker_events_total", event="listener_lost")
        if not is_logged(self._failures):
            return
        expected = isinstance(error, (Error, psycopg.Error))
        log_safely(
            logger,
            logging.WARNING if expected else logging.ERROR,
            "Not listening, polling goes on: %s",
            str(error).strip() if expected else type(error).__name__,
            exc_info=None if expected else error,
            extra={"event": "listener_lost", "worker_id": self._worker_id},
        )
