"""Keeps the sessions that wait for a task.

The threads of a process share them, and the newest is used first. A session under `CONN_MAX_AGE` waits until
it has that age. One that Django would have closed waits only for as long as tasks follow one another.
On a full server, where the tasks of other processes may be waiting for its place, it is closed.
While a task has changed libpq's environment variables, no session is kept or taken.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import psycopg
from django.db import connections

from tenantfair.execution.connections import reuse, waiting
from tenantfair.execution.connections.reuse import Origin, Target

# Below the five seconds for which DROP DATABASE and CREATE DATABASE ... TEMPLATE wait for other sessions.
IDLE_SECONDS: Final = 3.0
_CHECK_SECONDS: Final = 0.5
# For how long a server that had room is taken to have it.
_ROOM_SECONDS: Final = 5.0


@dataclass(frozen=True, slots=True, eq=False)
class _Idle:
    session: psycopg.Connection[Any]
    origin: Origin
    since: float = field(default_factory=time.monotonic)

    def has_expired(self) -> bool:
        return (
            self.origin.is_too_old
            if self.origin.is_lasting
            else time.monotonic() >= self.since + IDLE_SECONDS
        )


class IdleSessions:
    """Safe to use from any thread. Without `keeps_unasked`, it keeps only what `CONN_MAX_AGE` asks for."""

    def __init__(self, *, keeps_unasked: bool = False) -> None:
        self._variables = reuse.libpq_variables()
        self._targets: dict[str, Target] | None = {} if keeps_unasked else None
        # Whoever removes an entry owns its session. Tasks take no lock for that: they may be interrupted.
        self._idle: dict[_Idle, bool] = {}
        self._discarded_at = 0.0
        self._has_room_until: dict[str, float] = {}
        self._lock = threading.Lock()
        self._is_watched = False

    def offer(self, connection: Any, is_stopped: Callable[[], bool]) -> None:
        """Take the session from `connection` if it may serve the next task."""
        if (origin := reuse.origin_of(session := connection.connection)) is None or reuse.is_pooled(
            connection
        ):
            return
        if not origin.variables == self._variables == reuse.libpq_variables():
            return
        # The cancellation of a stopped task's query may still be on its way.
        if not reuse.reset_for_next_task(connection, origin, self._targets) or is_stopped():
            return
        self._keep(session, origin, connection)

    def try_statement(self, connection: Any, sql: str, params: Mapping[str, Any]) -> bool:
        """Run a statement that leaves nothing in its session on an idle one, and so spare a reset.

        Return whether it has returned a row. After False, it may or may not have run.
        """
        target = reuse.target_of(connection)
        for idle in reversed(self._idle.copy()):
            if idle.origin.target == target and not idle.origin.is_too_old and self._remove(idle):
                is_kept = False
                try:
                    row = reuse.first_row(idle.session, sql, params)
                    is_kept = row is not None and self._keep(idle.session, idle.origin)
                    return row is not None
                finally:
                    if not is_kept:
                        idle.session.close()
        return False

    def _keep(self, session: psycopg.Connection[Any], origin: Origin, connection: Any = None) -> bool:
        """Make a session idle, and take it from its `connection`. Return False if it must be closed."""
        if self._is_in_the_way(session, origin):
            return False
        with self._lock:
            if origin.opened_at <= self._discarded_at or not self._watch():
                return False
            if connection is not None:
                connection.connection = None
            self._idle[_Idle(session, origin)] = True
            return True

    def take(self, connection: Any) -> psycopg.Connection[Any] | None:
        """Remove and return the newest session for `connection`, if that is still good."""
        if reuse.libpq_variables() != self._variables:
            self.make_room(connection.alias)  # the server may have none for a further session
            return None
        target = reuse.target_of(connection)
        for idle in reversed(self._idle.copy()):
            if idle.origin.target == target and self._remove(idle):
                zone, idle_for = connection.timezone_name, time.monotonic() - idle.since
                if not idle.has_expired() and reuse.resume(idle.session, idle.origin, zone, idle_for):
                    connection.close_at = idle.origin.close_at
                    connection.isolation_level = idle.origin.isolation_level
                    return idle.session
                idle.session.close()
                break
        return None

    def make_room(self, alias: str | None = None, target: str | None = None) -> None:
        """Close one session for another target than a new one's. Other aliases keep those that last."""
        for idle in sorted(self._idle.copy(), key=lambda each: each.origin.alias != alias):
            origin = idle.origin
            if (
                origin.target != target
                and (origin.alias == alias or not origin.is_lasting)
                and self._remove(idle)
            ):
                idle.session.close()
                return

    def close_removed(self) -> None:
        """Close the sessions of aliases that no longer exist."""
        self._close(lambda idle: idle.origin.alias not in connections.settings)

    def discard(self) -> None:
        """Close the idle sessions now, and those in use when they are offered."""
        with self._lock:
            self._discarded_at = time.monotonic()
            self._close(lambda _: True)

    def _is_in_the_way(self, session: psycopg.Connection[Any], origin: Origin) -> bool:
        """Ask the session whether its server is full, unless that has had room lately."""
        if time.monotonic() < self._has_room_until.get(origin.target, 0.0):
            return False
        if is_full := reuse.finds_server_full(session):
            waiting.note_full(origin.target)
        else:
            self._has_room_until[origin.target] = time.monotonic() + _ROOM_SECONDS
        return is_full

    def _make_room(self) -> None:
        for idle in reversed(self._idle.copy()):
            # While tasks follow one another, their ends do the check.
            due_at = max(idle.since + IDLE_SECONDS, self._has_room_until.get(idle.origin.target, 0.0))
            if time.monotonic() >= due_at and self._remove(idle):
                if self._is_in_the_way(idle.session, idle.origin):
                    idle.session.close()
                else:
                    self._idle[idle] = True

    def _remove(self, idle: _Idle) -> bool:
        # If a task has forked this process, the session is its parent's.
        return idle.origin.pid == os.getpid() and self._idle.pop(idle, False)

    def _close(self, is_due: Callable[[_Idle], bool]) -> None:
        for idle in self._idle.copy():
            if is_due(idle) and self._remove(idle):
                idle.session.close()

    def _watch(self) -> bool:
        """Have a thread close the sessions in time. Return False if the system has none."""
        if not self._is_watched:
            try:
                threading.Thread(target=self._expire, name="tenantfair-sessions", daemon=True).start()
            except RuntimeError:
                return False
            self._is_watched = True
        return True

    def _expire(self) -> None:
        while True:
            time.sleep(_CHECK_SECONDS)
            with self._lock:
                self._close(_Idle.has_expired)
                self._make_room()
                if not self._idle:
                    self._is_watched = False
                    return
