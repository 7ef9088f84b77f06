"""Gives the task in one thread its sessions, and takes them back afterwards."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final

import psycopg
from django.db import DEFAULT_DB_ALIAS, Error, connections

from tenantfair.claim.records import Lease
from tenantfair.conf import get_settings
from tenantfair.db.deadlines import shut_down
from tenantfair.db.queries import cancel_queries, is_busy
from tenantfair.db.transactions import in_transaction
from tenantfair.db.wrapper import Wrapper
from tenantfair.execution.connections import pools, reuse, waiting
from tenantfair.execution.connections.store import IdleSessions
from tenantfair.execution.connections.transactions import log_left_open
from tenantfair.execution.connections.turns import Turn, Turns
from tenantfair.execution.control import CallControl
from tenantfair.execution.thread_state import has_running_loop
from tenantfair.telemetry.logs import log_safely
from tenantfair.utils.jitter import jittered
from tenantfair.utils.own_connections import own_connections

logger = logging.getLogger("tenantfair.worker")

# The patience of a task that holds a session on the same server. Such tasks may be waiting for each other.
_HOLDER_SECONDS: Final = 5.0


class TaskSessions:
    """The sessions of the thread that creates it. With `turns`, it needs one turn for all its aliases."""

    def __init__(
        self, store: IdleSessions, lease: Lease, control: CallControl, turns: Turns | None = None
    ) -> None:
        self.store, self._lease, self._control, self._turns = store, lease, control, turns
        self.is_open = False
        # Set once the task is about to be called. Its import takes no turn.
        self.takes_turns = False
        # The connections that the task has opened. It may remove their aliases from the settings.
        self.opened: list[Any] = []
        self._thread = threading.get_ident()
        self._wrappers: list[Wrapper] = []

    def open(self) -> None:
        """Prepare this thread's connections, and from now on those that Django creates for it."""
        running.by_thread[self._thread] = self
        self.store.close_removed()
        for connection in own_connections():
            self.prepare(connection)
        self.is_open = True

    def prepare(self, connection: Any) -> None:
        """Make `connection` take a turn and an idle session, or wait for a new one."""
        if connection.vendor == "postgresql":
            self._wrappers.append(wrapper := Wrapper.of(connection))
            wrapper.open_session = partial(self._open_session, connection)

    def close(self) -> None:
        """Discard this thread's connections, keep the sessions that may serve again, and end its turn."""
        self.is_open = False
        try:
            used = dict.fromkeys([*own_connections(), *self.opened])
            # Also those that never connected, and whose alias the task has removed from the settings.
            for connection in [*used, *(each.connection for each in self._wrappers)]:
                with suppress(AttributeError):  # a connection that the task has made itself is not listed
                    del connections[connection.alias]
            while self._wrappers:  # the task may keep a connection object
                self._wrappers.pop().open_session = None
            for connection in used:
                if has_running_loop():
                    # Django refuses to close it here, and it would never return to its pool.
                    connection.inc_thread_sharing()
                    with ThreadPoolExecutor(1, "tenantfair-closing") as thread:
                        thread.submit(self._take_back, connection).result()
                else:
                    self._take_back(connection)
        finally:
            # Removed last, so that `disconnect_waiting()` can also cut a reset that waits for the server.
            running.by_thread.pop(self._thread, None)
            self._end_turn()

    @contextmanager
    def lending(self, connection: Any) -> Iterator[None]:
        """Take back the session that the block opens before the task is called."""
        was_open = connection.connection is not None
        try:
            yield
        finally:
            # The task may choose its own settings before it connects, or need no connection for hours.
            if not was_open:
                self._take_back(connection)
                self.opened[:] = [each for each in self.opened if each is not connection]
                if not self.opened:
                    self._end_turn()

    def _open_session(self, connection: Any, connect: Callable[..., Any], params: dict[str, Any]) -> Any:
        if connection not in own_connections():  # the task manages it, in any thread
            return connect(params)
        if self.takes_turns:
            self._take_turn(connection.alias)
        if reuse.is_pooled(connection):
            get = partial(pools.get_session, connection, connect, params, time.monotonic())
            return self._wait_for(connection, get)
        # A task may have closed its connection in order to get a new session.
        if connection not in self.opened and (session := self.store.take(connection)):
            return session
        return self._wait_for(connection, partial(connect, params))

    def _wait_for(self, connection: Any, connect: Callable[[], Any]) -> Any:
        target = reuse.target_of(connection)

        def connect_unless_redirected() -> Any:
            # The session would be set up, and later reused, as one for the other task's tenant.
            if reuse.target_of(connection) != target:
                message = (
                    f"another task has changed the settings of {connection.alias!r} while this one waited"
                )
                raise psycopg.InterfaceError(message)
            return connect()

        def on_wait(reason: str) -> None:
            if reason:
                self._control.awaited = connection.alias
                waiting.log_once(self._lease, self._control, connection.alias, reason)
                self.store.discard()
                if self._turns:
                    self._turns.recall()

        # All tasks need these. Any other database is a service like others, and its users must not keep the
        # threads from the rest.
        is_common = connection.alias in (DEFAULT_DB_ALIAS, self._lease.database or get_settings().database)
        # Django itself waits for a pool.
        seconds = max(_HOLDER_SECONDS, connection.pool.timeout if reuse.is_pooled(connection) else 0)
        holds_one = any(each.connection and _server(each) == _server(connection) for each in self.opened)
        try:
            return waiting.until_connected(
                connect_unless_redirected,
                target,
                self._control,
                # With jitter, so that the first to give up lets the others go on.
                seconds=jittered(seconds) if holds_one else waiting.PATIENCE_SECONDS,
                goes_first=holds_one,
                is_timed=not is_common,
                on_wait=on_wait,
            )
        finally:
            self._control.awaited = None

    def _take_back(self, connection: Any) -> None:
        try:
            if isinstance(connection.connection, psycopg.Connection):
                # In psycopg without its C part, an interruption leaves the query running.
                cancel_queries([connection.connection])
            if in_transaction(connection):
                log_left_open(connection)
            else:
                self.store.offer(connection, lambda: self._control.is_asked)
            connection.close()
        except Error:
            log_safely(logger, logging.WARNING, "A connection of a task could not be closed", exc_info=True)

    def _new_turn(self) -> Turn:
        return Turn(self._lease, self._control, is_urgent=self._control.is_asked)

    def _take_turn(self, alias: str) -> None:
        # Always in this order, so that no two threads wait for each other.
        for turns in filter(None, [self._turns, pools.small_pool_turns(alias)]):
            turns.take(self._thread, self._new_turn(), alias)

    def _end_turn(self) -> None:
        pools.end_turn(self._thread)
        if self._turns:
            self._turns.end(self._thread)


def _server(connection: Any) -> list[object]:
    return [connection.settings_dict[key] for key in ("HOST", "PORT")]


class Running:
    """The sessions of all tasks in this process. A thread-local would make each thread count as used."""

    def __init__(self) -> None:
        self.by_thread: dict[int, TaskSessions] = {}

    def drop_unused(self, kept: Collection[Any] = ()) -> None:
        """Discard the unconnected objects that the worker has created. The task may define their aliases."""
        if (own := self.by_thread.get(threading.get_ident())) is not None and own._wrappers:
            for connection in own_connections():
                if connection.connection is None and connection not in kept:
                    del connections[connection.alias]

    def begin_turns(self) -> None:
        """Note that this thread is about to call its task."""
        if (own := self.by_thread.get(threading.get_ident())) is not None:
            own.takes_turns = True

    def on_create(self, connection: Any) -> None:
        """Prepare a connection object that Django has just created."""
        # An event loop has connection objects of its own, and must never wait for a turn.
        if (own := self.by_thread.get(threading.get_ident())) and own.is_open and not has_running_loop():
            own.prepare(connection)

    def on_connect(self, connection: Any, **_: Any) -> None:
        """Note a new connection. It receives `connection_created` during `leftovers.watching()`."""
        own, is_pooled = self.by_thread.get(threading.get_ident()), reuse.is_pooled(connection)
        if own and connection not in own.opened:
            own.opened.append(connection)
        if is_pooled:
            # Here and not after the task, which may close its connection, or use one in another thread.
            Wrapper.of(connection).before_close = reuse.prepare_for_pool
        if (
            (own or is_pooled)
            and connection.vendor == "postgresql"
            and not reuse.origin_of(connection.connection)
        ):
            origin = reuse.Origin(connection)
            if own and not is_pooled:
                own.store.make_room(origin.alias, origin.target)

    def busy_sessions(self, thread: int) -> list[psycopg.Connection[Any]]:
        """Return the PostgreSQL sessions in which the task in `thread` waits for a query."""
        return list(filter(is_busy, self._sessions(thread)))

    def disconnect(self, thread: int) -> None:
        """Cut the sessions of the task in `thread`, so that they roll back and release their locks."""
        for session in self._sessions(thread):
            shut_down(session)

    def disconnect_waiting(self, alias: str) -> None:
        """Cut the sessions in which any task waits for an answer from `alias`."""
        for thread in self.by_thread.copy():
            for session in filter(is_busy, self._sessions(thread, alias)):
                shut_down(session)

    def _sessions(self, thread: int, alias: str | None = None) -> list[psycopg.Connection[Any]]:
        opened = own.opened[:] if (own := self.by_thread.get(thread)) else []
        sessions = [connection.connection for connection in opened if alias in (None, connection.alias)]
        return [session for session in sessions if isinstance(session, psycopg.Connection)]


running: Final = Running()
