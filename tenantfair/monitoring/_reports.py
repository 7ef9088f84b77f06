"""Sends the statements by which a worker reports."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from django.db import connections

from tenantfair.sql import statement


def send(name: str, params: Mapping[str, Any], *, using: str) -> tuple[Any, ...] | None:
    """Run the SQL file `name` with a short lock timeout, and return the first row of its last statement.

    Everything goes in one message, which the server runs as one transaction. So the timeout also holds behind
    a pooler, and no lock is held while a task keeps this thread from running.
    """
    connection: Any = connections[using]
    message = connection.ops.compose_sql(statement("report_settings") + statement(name), params)
    with connection.cursor() as cursor, connection.wrap_database_errors:
        # Several statements cannot be prepared, whatever the host's `prepare_threshold` says.
        cursor.cursor.execute(message, prepare=False)
        while cursor.nextset():
            pass
        row: tuple[Any, ...] | None = cursor.fetchone() if cursor.description else None
    return row
