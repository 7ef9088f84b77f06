"""Holds a session for a task that has not connected yet.

Django learns of the session only at the task's first query. Until then the task may still point the alias at
its tenant's database, or set what a receiver of `connection_created` reads.
"""

from __future__ import annotations

import os
from typing import Any

import psycopg

from tenantfair.db import internals
from tenantfair.execution.sessions import reuse


class ReservedSession:
    """A new, idle or pooled session for `connection`. Opening it raises what connecting would."""

    def __init__(self, connection: Any, *, spares_pool: bool) -> None:
        self._pid, self._address = os.getpid(), reuse.address_of(connection.settings_dict)
        self._params = connection.get_connection_params()
        # A new pool would keep the present settings, which the task may yet change. So only a place is held.
        self._is_placeholder = reuse.is_pooled(connection) and (
            spares_pool or not internals.has_pool(connection)
        )
        self._pool = None if self._is_placeholder else connection.pool
        with connection.wrap_database_errors:
            self._session = (
                psycopg.connect(**self._params)
                if self._is_placeholder
                else connection.get_new_connection(self._params)
            )

    def take(self, connection: Any, params: dict[str, Any]) -> Any:
        """Return the session if it is the one that `connection` would open now. Otherwise release it."""
        is_same = params == self._params and reuse.address_of(connection.settings_dict) == self._address
        is_usable = os.getpid() == self._pid and not self._is_placeholder
        if is_same and is_usable and reuse.answers(self._session):
            return self._session
        self.release()
        return None

    def release(self) -> None:
        """Close the session, or return it to its pool. A process that the task has forked leaves it alone."""
        if os.getpid() != self._pid:
            return
        if self._pool:
            self._pool.putconn(self._session)
        else:
            self._session.close()
