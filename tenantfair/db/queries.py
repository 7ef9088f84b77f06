"""Runs small queries that several parts of the package need."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from django.db import connections


def named_rows(alias: str, sql: str, params: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Run a statement and return its rows, if it has any, by column name."""
    with connections[alias].cursor() as cursor:
        cursor.execute(sql, params)
        if cursor.description is None:
            return []
        columns = [column.name for column in cursor.description]
        return [dict(zip(columns, row, strict=True)) for row in cursor.fetchall()]


def utc_now(alias: str) -> datetime:
    """Return the database's clock as an aware time in UTC, even if USE_TZ is off."""
    with connections[alias].cursor() as cursor:
        cursor.execute("SELECT clock_timestamp() AT TIME ZONE 'UTC'")
        now: datetime = cursor.fetchone()[0]
    return now.replace(tzinfo=UTC)
