"""Runs the statements of periodic tasks."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from django.db import connections

from tenantfair.sql import statement


def fetch(alias: str, sql_file: str, /, **params: Any) -> list[dict[str, Any]]:
    """Run a statement and return its rows.

    The statements return times in UTC without a zone, because Django drops the zone when USE_TZ is off.
    """
    with connections[alias].cursor() as cursor:
        cursor.execute(statement(sql_file), params)
        if cursor.description is None:
            return []
        names = [column[0] for column in cursor.description]
        return [dict(zip(names, map(_aware, row), strict=True)) for row in cursor.fetchall()]


def _aware(value: object) -> object:
    return value.replace(tzinfo=UTC) if isinstance(value, datetime) else value
