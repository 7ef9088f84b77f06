"""Wakes the dispatcher when a notification arrives. Optional: without it the worker polls.

LISTEN belongs to a session, so the listener has a connection that no pool and no other thread uses. Behind a
pooler LISTEN succeeds but nothing arrives, so each connection begins with a trial notification. The first
failed trial is logged.

A pooler passes a session on to other clients together with its LISTEN. So the trial has a channel of its own,
and is repeated only three times, in case the server was only slow, as when many workers start together.

Silence is normal on this connection, so LISTEN is repeated twice per heartbeat to see that it still answers.
"""

from __future__ import annotations

import secrets
import selectors
import socket
import threading
import time
from contextlib import AbstractContextManager, suppress
from typing import Any, Final, LiteralString

import psycopg
from django.db import Error
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import sql

from tenantfair import metrics
from tenantfair.db import dedicated
from tenantfair.sql import statement
from tenantfair.utils.jitter import jittered
from tenantfair.worker.context import Context
from tenantfair.worker.services.base import Service
from tenantfair.worker.waiting import backoff

_TRIAL_STEP_SECONDS: Final = 0.25
_TRIAL_SECONDS: Final = 5.0
# The pause after each failed trial. After the last, the listener gives up.
_DEAF_SECONDS: Final = (60.0, 600.0, 3600.0)
_LONGEST_BACKOFF: Final = 30.0


class Listener(Service):
    """Listens on the domain's channel. Each step lasts as long as one connection."""

    name = "listener"
    keeps_connection = False
    may_be_abandoned = True

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        settings, using = self.config.settings, self.config.using
        # LISTEN_DATABASE leads to the domain of DATABASE, so the listeners of other databases ignore it.
        self.alias = (settings.listen_database if using == settings.database else None) or using
        self._connections = context.connections
        # The thread watches one of these sockets beside its connection, and `stop()` shuts down the other.
        self._stop_sender: socket.socket | None = None
        self._stop_receiver: socket.socket
        self._reconnect_in = 0.0
        self._deaf_trials = 0
        # Set while a connection that has passed the trial listens.
        self.hears = threading.Event()

    def run(self) -> None:
        """Listen until `stop()`, and connect again whenever the connection is lost."""
        self._stop_sender, self._stop_receiver = socket.socketpair()
        with self._stop_sender, self._stop_receiver:
            super().run()

    def stop(self) -> None:
        """Let the thread end, even while it waits for a notification."""
        super().stop()
        if (sender := self._stop_sender) is not None:
            with suppress(OSError):  # the thread has just closed it
                sender.shutdown(socket.SHUT_RDWR)

    def _pause(self) -> float:
        return self._reconnect_in

    def _step(self) -> None:
        try:
            if self._listen():
                return
        finally:
            self.hears.clear()
        if self._deaf_trials == len(_DEAF_SECONDS):
            self.stop()
        else:
            self._reconnect_in = jittered(_DEAF_SECONDS[self._deaf_trials], spread=0.5)
            self._deaf_trials += 1

    def _on_error(self, error: Exception) -> None:
        metrics.increment("tenantfair_worker_events_total", event="listener_lost")
        if self._count_failure():
            message = "Not listening, polling goes on: %s"
            if isinstance(error, Error | psycopg.Error):
                self.log.warning("listener_lost", message, str(error).strip())
            else:
                self.log.error("listener_lost", message, type(error).__name__, exc_info=error)
        self._reconnect_in = backoff(self._failures, longest=min(self.config.interval, _LONGEST_BACKOFF))

    def _listen(self) -> bool:
        """Listen on one connection until `stop()`; return False if it fails the trial."""
        with self._connections.own(self.alias) as connection:
            with self._deadline(connection):
                session = dedicated.open_session(connection)
                (channel,) = session.execute(statement("wakeup_channel")).fetchone()
            if channel is None:
                raise psycopg.OperationalError("the search path leads to no run table")
            if not self._passes_trial(connection):
                return False
            self._execute(connection, "LISTEN", channel)
            self._failures = self._deaf_trials = 0
            self.hears.set()
            # Notifications may have been missed while this worker did not listen.
            self.context.state.dispatcher_wakeup.notify()
            with selectors.DefaultSelector() as selector:
                selector.register(session, selectors.EVENT_READ)
                selector.register(self._stop_receiver, selectors.EVENT_READ)
                while not self.is_stopping:
                    if not selector.select(jittered(self._connections.deadline_seconds / 2)):
                        self._execute(connection, "LISTEN", channel)
                    self._read_notifications(session)
        return True

    def _execute(self, connection: BaseDatabaseWrapper, command: LiteralString, channel: str) -> None:
        session: Any = connection.connection
        with self._deadline(connection):
            session.execute(sql.SQL(command + " {}").format(sql.Identifier(channel)), prepare=False)

    def _deadline(self, connection: BaseDatabaseWrapper) -> AbstractContextManager[None]:
        return self._connections.deadline(self.name, factor=0.5, connection=connection, affects_health=False)

    def _read_notifications(self, session: psycopg.Connection[Any]) -> None:
        """Read the pending notifications without blocking. Those without a payload cause one wake-up."""
        if "" in [notification.payload for notification in session.notifies(timeout=0)]:
            metrics.increment("tenantfair_worker_events_total", event="wakeup")
            self.context.state.dispatcher_wakeup.notify()

    def _passes_trial(self, connection: BaseDatabaseWrapper) -> bool:
        """Return whether a notification reaches this connection while it is idle, as real ones have to."""
        session: Any = connection.connection
        channel = f"tenantfair_trial_{secrets.token_hex(8)}"
        self._execute(connection, "LISTEN", channel)
        # Send from another session, because a pooler delivers a session's own notification with the answer.
        # Send on the worker's alias, so that a LISTEN_DATABASE on another database fails the trial.
        with self._connections.own() as sender, self._deadline(sender):
            self.context.database.execute("notify_listener", [channel])
        deadline = time.monotonic() + _TRIAL_SECONDS
        heard = False
        while not heard and not self.is_stopping and time.monotonic() < deadline:
            # The generator locks the connection until it is exhausted.
            arrived = list(session.notifies(timeout=_TRIAL_STEP_SECONDS, stop_after=1))
            heard = channel in {notification.channel for notification in arrived}
        # Raises if the connection is dead, which must not be taken for a pooler.
        self._execute(connection, "UNLISTEN", channel)
        if heard:
            return True
        if not self.is_stopping and self._deaf_trials == 0:
            self.log.warning(
                "listener_deaf",
                "Notifications do not arrive, as behind a pooler in transaction mode; polling goes on."
                " TENANTFAIR['LISTEN_DATABASE'] can name an alias with a direct connection to the same"
                " database",
            )
        return False
