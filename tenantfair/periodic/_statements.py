"""Runs the statements of periodic tasks."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from tenantfair.db.queries import named_rows
from tenantfair.sql import statement


def fetch(alias: str, sql_file: str, /, **params: Any) -> list[dict[str, Any]]:
    """Run a statement and return its rows.

    The statements return times in UTC without a zone, because Django drops the zone when USE_TZ is off.
    """
    rows = named_rows(alias, statement(sql_file), params)
    return [{name: _aware(value) for name, value in row.items()} for row in rows]


def _aware(value: object) -> object:
    return value.replace(tzinfo=UTC) if isinstance(value, datetime) else value
