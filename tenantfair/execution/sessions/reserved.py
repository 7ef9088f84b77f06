"""Holds a session for a task that has not connected yet.

The task's own connection object learns of it only at the first query. Until then the task may still point the
alias at its tenant's database, or set what a receiver of `connection_created` reads.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any, Final

import psycopg

from tenantfair.db import internals
from tenantfair.execution.sessions import pools, reuse

_CLOSING_SECONDS: Final = 1.0


class ReservedSession:
    """The session that `connect` opens for `spare`, a connection object which the task never sees."""

    def __init__(self, spare: Any, connect: Callable[[dict[str, Any]], Any]) -> None:
        self._pid, self._address = os.getpid(), reuse.address_of(spare.settings_dict)
        self._params = spare.get_connection_params()
        self._session = connect(self._params)
        self._isolation_level = spare.isolation_level
        # Another task may have changed libpq's environment while this one waited for its turn.
        self._is_certain = reuse.address_of(spare.settings_dict) == self._address

    def take(self, connection: Any, params: dict[str, Any]) -> Any:
        """Return the session if it is the one that `connection` would open now. Otherwise release it."""
        is_same = params == self._params and reuse.address_of(connection.settings_dict) == self._address
        if is_same and self._is_certain and os.getpid() == self._pid and reuse.answers(self._session):
            connection.isolation_level = self._isolation_level
            if origin := reuse.origin_of(self._session):
                connection.close_at = origin.close_at
            return self._session
        self.release()
        return None

    def release(self) -> None:
        """Close the session. A process that the task has forked leaves it alone."""
        if os.getpid() == self._pid:
            _close(self._session)


def try_pool(spare: Any) -> None:
    """Raise what a query would, unless the pool of `spare` has an idle session or can open one.

    It neither creates the pool nor keeps a session of it, because the task may yet replace the pool.
    """
    pool = internals.existing_pool(spare)
    if pool and pool.get_stats()["pool_available"]:
        return
    _close(psycopg.connect(**spare.get_connection_params()))
    # After a refusal, a pool waits before it connects again. A small one may instead be in use.
    if pool and not pools.small_pool_turns(spare.alias):
        pool.putconn(pools.get_patiently(pool, pool.getconn))


def _close(session: psycopg.Connection[Any]) -> None:
    """Close a session, and wait until the server no longer counts it. The task may need its place at once."""
    with (
        closing(session),
        suppress(OSError, psycopg.Error),
        socket.fromfd(session.fileno(), socket.AF_INET, socket.SOCK_STREAM) as watched,
    ):
        session.close()
        watched.settimeout(_CLOSING_SECONDS)
        while watched.recv(1024):
            pass
