"""Copies rows between databases, and finds those that the project's foreign keys refer to."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from django.db import connections
from django.db.models import Field, Model, QuerySet, TextField
from django.db.models.functions import Cast

from tenantfair.sql import load

# Values travel as PostgreSQL's text, which keeps JSON's null, long numbers and time zones exact.
Row = dict[str, str | None]


def export(rows: QuerySet[Any]) -> list[Row]:
    """Return the stored columns of `rows` without the primary key, in the order of that key."""
    fields = _stored(rows.model)
    values = rows.order_by("pk").values_list(*(Cast(field.name, TextField()) for field in fields))
    return [dict(zip((str(field.column) for field in fields), row, strict=True)) for row in values]


def insert(model: type[Model], rows: Sequence[Row], alias: str) -> None:
    """Insert exported rows in their order. A row that a unique index refuses is left out."""
    if not rows:
        return
    connection = connections[alias]
    columns = list(rows[0])
    names = ", ".join(map(connection.ops.quote_name, columns))
    values = ", ".join([f"({', '.join(['%s'] * len(columns))})"] * len(rows))
    with connection.cursor() as cursor:
        cursor.execute(
            f"INSERT INTO {model._meta.db_table} ({names}) VALUES {values} ON CONFLICT DO NOTHING",  # noqa: S608
            [row[column] for row in rows for column in columns],
        )


def delete(rows: QuerySet[Any]) -> None:
    """Delete rows that live on elsewhere, and so without Django's cascades and signals."""
    rows._raw_delete(rows.db)


def referenced(model: type[Model], ids: Sequence[int], alias: str) -> dict[int, str]:
    """Return those of `ids` that a foreign key in the database refers to, each with a referring table."""
    found: dict[int, str] = {}
    if ids:
        with connections[alias].cursor() as cursor:
            cursor.execute(load("move_references"), {"table": model._meta.db_table})
            for table, query in cursor.fetchall():
                cursor.execute(query.replace("%", "%%").replace("$IDS", "%s::bigint[]", 1), [list(ids)])
                found |= {pk: table for (pk,) in cursor.fetchall()}
    return found


def _stored(model: type[Model]) -> list[Field[Any, Any]]:
    return [field for field in model._meta.concrete_fields if not field.primary_key and not field.generated]
