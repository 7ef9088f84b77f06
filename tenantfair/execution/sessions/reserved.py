"""Holds a session for a task that has not connected yet.

Django learns of the session only at the task's first query. Until then the task may still point the alias at
its tenant's database, or set what a receiver of `connection_created` reads.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from tenantfair.execution.sessions import reuse


class ReservedSession:
    """A new, idle or pooled session for `connection`. Opening it raises what connecting would."""

    def __init__(self, connection: Any) -> None:
        self._target = reuse.target_of(connection)
        with connection.wrap_database_errors:
            self._session = session = connection.get_new_connection(connection.get_connection_params())
        self.release = partial(connection.pool.putconn, session) if connection.pool else session.close

    def take(self, connection: Any) -> Any:
        """Return the session if it is the one that `connection` would open now. Otherwise release it."""
        if (
            reuse.target_of(connection) == self._target
            and not reuse.has_own_way_to_connect(type(connection))
            and reuse.answers(self._session)
        ):
            return self._session
        self.release()
        return None
