"""Runs frequent statements, such as the claim, with server-side binding.

Django's cursors put the values into the text, so the server parses and plans it each time. Here the statement
is also prepared, unless the connection's `prepare_threshold` is None. That is Django's default because of
poolers; a worker changes it on its own connections.

As with `connection.cursor()`, errors are Django's, execute wrappers and the query log see the statement, and
the connection is opened or checked first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Self
from uuid import UUID
from weakref import WeakKeyDictionary

from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import Cursor
from psycopg.pq import Format

# By dedicated connection, the session that has been set up.
_set_up: Final[WeakKeyDictionary[BaseDatabaseWrapper, object]] = WeakKeyDictionary()
_columns: Final[dict[str, list[str]]] = {}


class _PreparingCursor(Cursor[tuple[Any, ...]]):
    """A cursor that always prepares, since Django's wrapper cannot pass `prepare=True`."""

    def execute(
        self, query: Any, params: Any = None, *, prepare: bool | None = None, binary: bool | None = None
    ) -> Self:
        return super().execute(query, params, prepare=True if prepare is None else prepare, binary=binary)


def fetch(
    connection: BaseDatabaseWrapper, sql: str, params: Mapping[str, Any] | None = None
) -> tuple[Sequence[str], Sequence[tuple[Any, ...]]]:
    """Run one statement on `connection` and return the names of its columns and its rows.

    The result is binary and is decoded by psycopg's adapters, not Django's. Times are in the session's time
    zone, and JSON must be selected as text.
    """
    session, params = _session(connection), params or {}
    cursor: Any
    with connection.wrap_database_errors, _PreparingCursor(session) as cursor:
        cursor.format = Format.BINARY
        if connection.queries_logged:
            connection.make_debug_cursor(cursor).execute(sql, params)
        elif connection.execute_wrappers:
            connection.make_cursor(cursor).execute(sql, params)
        else:  # Django's wrapper costs as much as a small statement
            cursor.execute(sql, params)
        # The statement fixes the columns, and asking the driver each time is slow.
        if (columns := _columns.get(sql)) is None:
            columns = _columns[sql] = [column.name for column in cursor.description or ()]
        return columns, cursor.fetchall()


def note_dedicated(connection: BaseDatabaseWrapper) -> None:
    """Note that no code of the project uses `connection`, so that each of its sessions is set up once."""
    _set_up[connection] = None


def _session(connection: BaseDatabaseWrapper) -> Any:
    """Return the driver's connection, opened or checked as Django does before it uses one.

    The type is Any, because the type stubs confuse the driver's connections with Django's wrappers.
    """
    connection.validate_no_broken_transaction()
    if connection.connection is None or _set_up.get(connection) is not connection.connection:
        # Some backends set the search path only when they make a cursor.
        connection.cursor().close()
        # Nothing changes the path of a dedicated session, unless a rollback undoes it.
        if connection in _set_up and not connection.in_atomic_block:
            _set_up[connection] = connection.connection
    return connection.connection


def uuid_array(values: Sequence[UUID]) -> str:
    """Return the text of a `uuid[]`. psycopg takes several times as long to adapt a list."""
    return "{" + ",".join([value.hex for value in values]) + "}"


def text_array(values: Sequence[str | None]) -> str:
    """Return the text of a `text[]`. For a long value, psycopg would hold the GIL for seconds."""
    return "{" + ",".join(map(_element, values)) + "}"


def _element(value: str | None) -> str:
    # Not `str.translate()`, which is as slow as psycopg.
    return "NULL" if value is None else '"' + value.replace("\\", "\\\\").replace('"', '\\"') + '"'
