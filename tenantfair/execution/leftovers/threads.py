"""Closes the database connections that other threads have opened for an attempt.

A thread that ends closes its own. One that outlives its attempt may serve other attempts, so a sweep
closes its connections when none of them can be using them. Django connects again at the next query.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import psycopg
from django.db import Error, connections

from tenantfair.db.deadlines import shut_down
from tenantfair.db.other_connections import pooled_aliases
from tenantfair.db.queries import cancel_queries
from tenantfair.db.wrapper import Wrapper
from tenantfair.execution.connections.transactions import log_left_open
from tenantfair.execution.leftovers import owners
from tenantfair.execution.leftovers.owners import Helper, Owner
from tenantfair.utils.own_connections import own_connections

_SWEEP_SECONDS: Final = 0.25
# How long a thread that has outlived its attempt may keep a connection without using it.
_IDLE_SECONDS: Final = 1.0
# Beyond this many such connections, those that were used least recently are closed at once.
_MOST_IDLE: Final = 8
# How long a query or a transaction may outlast the attempt during which it began.
_GRACE_SECONDS: Final = 3.0
# How long one may last that began later, and how long any transaction or cursor may lie unused.
_LONGEST_SECONDS: Final = 60.0


class _Watched:
    """A connection of another thread. It is closed only with the lock, and so never as work begins."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection
        self.thread = threading.get_ident()
        self.wrapper = Wrapper.of(connection)
        self.lock = self.wrapper.lock
        self.wrapper.on_use = self._note_use
        self.wrapper.watch()

    def begin(self) -> None:
        """Note for whom this thread begins a query or a transaction."""
        helper = owners.helpers.get(self.thread)
        self.owner = helper.owner if helper else None
        # A job has one known user. A thread with a queue of its own may be working for any attempt.
        is_job = helper is not None and helper.thread is None
        self._users = [] if is_job else list(owners.running.values())
        self.used_at = self._began_at = time.monotonic()

    def _note_use(self) -> None:
        if not self.wrapper.is_in_transaction:
            self.begin()
        self.used_at = time.monotonic()

    @property
    def _is_waiting(self) -> bool:
        session = self.connection.connection
        return isinstance(session, psycopg.Connection) and session.lock.locked()

    @property
    def is_left(self) -> bool:
        """Whether its attempt has ended, and its thread runs no job of the host's or a running attempt's."""
        job = owners.helpers.get(self.thread)
        if job is not None and job.thread is None and (job.owner is None or not job.owner.has_ended):
            return False
        return self.owner is None or self.owner.has_ended

    def sweep(self, *, is_crowded: bool) -> None:
        """Close the connection if it is due. Call it with the lock."""
        now = time.monotonic()
        if self._is_waiting:
            self.used_at = now
        unused, is_needed = now - self.used_at, any(not user.has_ended for user in self._users)
        # A user may itself be waiting for this transaction's locks, so it is not waited for without end.
        if unused >= _LONGEST_SECONDS:
            is_due = True
        elif self._is_waiting or self.wrapper.is_in_transaction:
            is_due = not is_needed and now >= self._deadline()
        elif self.wrapper.has_open_cursor:
            is_due = not is_needed and is_crowded and unused >= _IDLE_SECONDS
        else:
            is_due = is_crowded or (not is_needed and unused >= _IDLE_SECONDS)
        if is_due:
            self.cut()

    def _deadline(self) -> float:
        if self.owner is not None and self._began_at <= self.owner.ended_at:
            return self.owner.ended_at + _GRACE_SECONDS
        return self._began_at + _LONGEST_SECONDS

    def close(self) -> None:
        """Close the connection or return it to its pool, from any thread."""
        sweeper.open.discard(self)
        self.connection.inc_thread_sharing()
        try:
            with suppress(Error):
                self.connection.close()
        finally:
            self.connection.dec_thread_sharing()

    def cut(self) -> None:
        """Close the connection under its thread, whose query or transaction fails. Call it with the lock."""
        connection, session = self.connection, self.connection.connection
        was_in_transaction = self.wrapper.is_in_transaction
        if isinstance(session, psycopg.Connection) and (self._is_waiting or was_in_transaction):
            if not self._is_waiting:
                log_left_open(connection)
            cancel_queries([session])
            shut_down(session)
            if not session.lock.acquire(timeout=_SWEEP_SECONDS):
                return  # its thread is still inside the driver; the next sweep tries again
            session.close()
            session.lock.release()
        self.close()
        if was_in_transaction:
            # With a new session in its place, the rest of the transaction would commit without its beginning.
            connection.connection = self.wrapper.cut_session = session


class _Sweeper:
    """Has the watched connections that are open, and a thread that sweeps while there are any."""

    def __init__(self) -> None:
        self.forget()

    def forget(self) -> None:
        """Forget all connections. In a forked child they are its parent's."""
        self.open: set[_Watched] = set()
        self._has_thread = threading.Lock()

    def start(self) -> None:
        if self._has_thread.acquire(blocking=False):
            try:
                threading.Thread(target=self._run, name="tenantfair-sweep", daemon=True).start()
            except RuntimeError:  # the system has no thread; the end of each attempt sweeps too
                self._has_thread.release()

    def _run(self) -> None:
        try:
            while self.open:
                time.sleep(_SWEEP_SECONDS)
                sweep()
        finally:
            self._has_thread.release()
        if self.open:
            self.start()


sweeper: Final = _Sweeper()


def on_connect(connection: Any, **_: Any) -> None:
    """Watch a new connection if this thread works for an attempt."""
    helper = owners.helpers.get(threading.get_ident())
    if helper is None or helper.owner is None or connection.allow_thread_sharing:
        return
    watched = _watch_of(connection) or _Watched(connection)
    watched.begin()
    connection._tenantfair_watch = watched
    sweeper.open.add(watched)
    sweeper.start()


def _watch_of(connection: Any) -> _Watched | None:
    return getattr(connection, "_tenantfair_watch", None)


def close_own() -> None:
    """Close the connections of this thread, which is about to end."""
    for watched in list(sweeper.open):
        if watched.thread == threading.get_ident():
            with watched.lock:
                watched.close()


def before_job(helper: Helper) -> None:
    """Discard this thread's connections if they were cut, or are in a transaction of another attempt."""
    for connection in own_connections():
        if (watched := _watch_of(connection)) is None:
            continue
        with watched.lock:
            is_open = connection.connection is not None and watched.wrapper.is_in_transaction
            is_foreign = is_open and watched.owner not in (None, helper.owner)
            if is_foreign and watched in sweeper.open:
                log_left_open(connection)
            if is_foreign or getattr(connection.connection, "closed", False):
                watched.close()
                del connections[connection.alias]


@contextmanager
def returning_pooled(*, when: Callable[[], bool]) -> Iterator[None]:
    """Return to Django's pool the connections that a job has taken from it, if `when()` holds at its end.

    An idle thread would otherwise keep the connection for which another job of its task waits.
    """
    unconnected = [alias for alias in pooled_aliases() if connections[alias].connection is None]
    try:
        yield
    finally:
        for connection in own_connections():
            if connection.alias in unconnected and (watched := _watch_of(connection)) and when():
                with watched.lock:
                    if not (watched.wrapper.is_in_transaction or watched.wrapper.has_open_cursor):
                        watched.close()


def stop(owner: Owner) -> None:
    """Cut the work of a stopped attempt's jobs. A thread that it has started may serve other attempts."""
    for watched in list(sweeper.open):
        helper = owners.helpers.get(watched.thread)
        is_its_job = helper and helper.thread is None and helper.owner is watched.owner is owner
        if is_its_job and watched.lock.acquire(blocking=False):
            try:
                if owners.helpers.get(watched.thread) is helper and watched in sweeper.open:
                    watched.cut()
            finally:
                watched.lock.release()


def sweep() -> None:
    if not sweeper.open:
        return
    left = sorted((each for each in list(sweeper.open) if each.is_left), key=lambda each: -each.used_at)
    for index, watched in enumerate(left):
        if watched.lock.acquire(blocking=False):
            try:
                session = watched.connection.connection
                if session is None or watched.connection.closed_in_transaction:
                    sweeper.open.discard(watched)
                elif watched.is_left and watched in sweeper.open:
                    watched.sweep(is_crowded=index >= _MOST_IDLE)
            finally:
                watched.lock.release()
