"""Gives the task in one thread its sessions, and takes them back afterwards."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, Error, connections
from django.utils.connection import ConnectionDoesNotExist

from tenantfair.claim.records import Lease
from tenantfair.db import sqlstates
from tenantfair.db.deadlines import shut_down
from tenantfair.execution.control import CallControl
from tenantfair.execution.isolation import has_running_loop
from tenantfair.execution.sessions import pools, reuse
from tenantfair.execution.sessions.queries import cancel_queries, is_busy
from tenantfair.execution.sessions.reserved import ReservedSession, try_pool
from tenantfair.execution.sessions.store import IdleSessions
from tenantfair.execution.sessions.transactions import in_transaction, log_left_open
from tenantfair.execution.sessions.turns import Turn, Turns
from tenantfair.execution.sessions.wrapper import Wrapper
from tenantfair.runs import Outcome
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.worker")


class TaskSessions:
    """The sessions of the thread that creates it. With `turns`, it needs one turn for all its aliases."""

    def __init__(self, store: IdleSessions, control: CallControl, turns: Turns | None = None) -> None:
        self.store, self._control, self.turns = store, control, turns
        # Set once the task is about to be called. Its import takes no turn.
        self.lease: Lease | None = None
        # The connections that the task has opened. It may remove their aliases from the settings.
        self.opened: list[Any] = []
        self._thread = threading.get_ident()
        self._wrappers: list[Wrapper] = []
        # By connection, until the task's first query.
        self._reserved: dict[Any, ReservedSession] = {}

    def open(self) -> None:
        """Prepare this thread's connections to take a turn, and an idle or a pooled session."""
        running.by_thread[self._thread] = self
        for alias in self.store.aliases.union(list(connections) if self.turns else pools.pooled_aliases()):
            try:
                settings, connection = connections.settings[alias], connections[alias]
            except (
                KeyError,
                ConnectionDoesNotExist,
                ImproperlyConfigured,
            ):  # it is gone, or lacks its driver
                self.store.forget(alias)
                continue
            if connection.vendor == "postgresql":
                self._wrappers.append(wrapper := Wrapper.of(connection))
                wrapper.open_session = partial(self._open_session, connection, settings)

    def reserve(self, alias: str, *, is_trial: bool) -> None:
        """Get the session with which the task will connect to `alias`. A trial gives it back at once."""
        shared = connections.settings[alias]
        # A copy, because other tasks may point the alias elsewhere at any moment.
        settings = {**shared, "OPTIONS": {**shared["OPTIONS"]}}
        if any(each.alias == alias and each.connection for each in connections.all(initialized_only=True)):
            return
        # It may lead to the database of another tenant, which must not hold this one up.
        if reuse.address_of(settings) != self.store.addresses.get(alias):
            return
        # Not `connections[alias]`: an object from before the call would miss a new definition of the alias.
        spare: Any = connections.create_connection(alias)
        spare.settings_dict = settings
        if spare.vendor != "postgresql" or reuse.has_own_way_to_connect(type(spare)):
            return
        if reuse.is_pooled(spare):
            try_pool(spare)
            return
        # Only a wrapped connection can take the session over.
        own = next((each.connection for each in self._wrappers if each.connection.alias == alias), spare)
        connect = partial(self._open_session, spare, shared, spare.get_new_connection)
        self._reserved[own] = ReservedSession(spare, connect)
        if is_trial or own is spare:
            self._reserved.pop(own).release()
            if not (self._reserved or self.opened):
                self._end_turn()

    def release_reserved(self) -> None:
        """Give back the reserved sessions that the task has not used."""
        while self._reserved:
            self._reserved.popitem()[1].release()

    def close(self) -> None:
        """Discard this thread's connections, keep the sessions that may serve again, and end its turn."""
        try:
            while self._wrappers:  # the task may keep a connection object
                self._wrappers.pop().open_session = None
            self.release_reserved()
            for connection in dict.fromkeys([*connections.all(initialized_only=True), *self.opened]):
                with suppress(AttributeError):  # a connection that the task has made itself is not listed
                    del connections[connection.alias]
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

    def _open_session(
        self, connection: Any, settings: dict[str, Any], connect: Callable[..., Any], params: dict[str, Any]
    ) -> Any:
        if self.lease is not None:
            self._take_turn(self.lease, connection.alias)
        if reuse.is_pooled(connection):
            return pools.get_patiently(connection.pool, partial(connect, params))
        if connection in self.opened:  # the task has closed it in order to get a new session
            return self._take_reserved(connection, params) or connect(params)
        current = connections.settings.get(connection.alias, settings)
        if current is not settings and connection.settings_dict is settings:
            # The task has defined the alias anew, and cannot know that its connection object existed before.
            connection.settings_dict = current
            params = connection.get_connection_params()
        return self._take_reserved(connection, params) or self.store.take(connection) or connect(params)

    def _take_reserved(self, connection: Any, params: dict[str, Any]) -> Any:
        return (reserved := self._reserved.pop(connection, None)) and reserved.take(connection, params)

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

    def _new_turn(self, lease: Lease) -> Turn:
        return Turn(lease, self._control, is_urgent=self._control.is_asked)

    def _take_turn(self, lease: Lease, alias: str) -> None:
        # Always in this order, so that no two threads wait for each other.
        for turns in filter(None, [self.turns, pools.small_pool_turns(alias)]):
            turns.take(self._thread, self._new_turn(lease), alias)

    def _end_turn(self) -> None:
        pools.end_turn(self._thread)
        if self.turns:
            self.turns.end(self._thread)


class Running:
    """The sessions of all tasks in this process. A thread-local would make each thread count as used."""

    def __init__(self) -> None:
        self.by_thread: dict[int, TaskSessions] = {}

    def admit(self, lease: Lease) -> Outcome | None:
        """Note that this thread is about to call the task of `lease`. Return an outcome if it must not."""
        if (own := self.by_thread.get(threading.get_ident())) is not None:
            own.lease = lease
        return (own.turns.admit(lease) if own and own.turns else None) or pools.admit(lease)

    def reserve(self, aliases: Collection[str]) -> None:
        """Get sessions for this thread's task."""
        if (own := self.by_thread.get(threading.get_ident())) is None:
            return
        for alias in aliases:
            try:
                # A thread of the task would miss a session that is held.
                own.reserve(alias or DEFAULT_DB_ALIAS, is_trial=sqlstates.UNKNOWN_ALIAS in aliases)
            except psycopg.Error as error:
                if sqlstates.is_refusal(error):
                    raise sqlstates.Refusal(alias) from error
                raise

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
