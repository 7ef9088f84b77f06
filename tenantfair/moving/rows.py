"""Reads, inserts and deletes the rows that a move hands over, whatever their table and columns."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, TypeVar
from uuid import UUID

from django.db import IntegrityError
from django.db.models import Model, QuerySet, TextField
from django.db.models.functions import Cast

from tenantfair.db import Database, sqlstates
from tenantfair.exceptions import MoveRefused

K = TypeVar("K", int, UUID)

# How many rows are in memory with their payloads at one time.
WHOLE_ROWS: Final = 25

# Values travel as PostgreSQL's text, which keeps JSON's null, long numbers and time zones exact.
Row = dict[str, str | None]


def chunks(ids: Sequence[K], size: int) -> Iterator[Sequence[K]]:
    return (ids[start : start + size] for start in range(0, len(ids), size))


def lock(rows: QuerySet[Any]) -> list[Any]:
    """Lock `rows`, and return their sorted primary keys."""
    return sorted(rows.select_for_update(of=("self",)).values_list("pk", flat=True))


def foreign_keys(database: Database, model: type[Model]) -> list[tuple[Any, ...]]:
    """Return the referring table of each foreign key to `model`, and a query for the keys that it uses."""
    return database.rows("move_references", {"table": model._meta.db_table, "key": model._meta.pk.column})


def referenced(database: Database, model: type[Model], ids: Sequence[K]) -> dict[K, str]:
    """Return those of `ids` that a foreign key in the database refers to, each with a referring table."""
    tables: dict[K, str] = {}
    if ids:
        key = model._meta.pk
        for table, query in foreign_keys(database, model):
            sql = query.replace("%", "%%").replace("$IDS", f"%s::{key.rel_db_type(database.connection)}[]", 1)
            tables |= {pk: table for (pk,) in database.raw(sql, [list(ids)])}
    return tables


def export(rows: QuerySet[Any]) -> list[Row]:
    """Return the columns of `rows` that the database does not assign, in the order of the primary key."""
    options = rows.model._meta
    fields = [
        field for field in options.concrete_fields if not (field is options.auto_field or field.generated)
    ]
    values = rows.order_by("pk").values_list(*(Cast(field.name, TextField()) for field in fields))
    return [dict(zip((field.column for field in fields), row, strict=True)) for row in values]


def insert(database: Database, model: type[Model], rows: Sequence[Row], *, unless_taken: str) -> None:
    """Insert exported rows in their order. A row whose columns `unless_taken` are taken is left out.

    The statement is built from the rows' columns, so that a new column of the model moves with them.
    """
    if not rows:
        return
    columns = list(rows[0])
    names = ", ".join(map(database.connection.ops.quote_name, columns))
    values = ", ".join([f"({', '.join(['%s'] * len(columns))})"] * len(rows))
    table = model._meta.db_table
    try:
        database.raw(
            f"INSERT INTO {table} ({names}) VALUES {values} ON CONFLICT ({unless_taken}) DO NOTHING",  # noqa: S608
            [row[column] for row in rows for column in columns],
        )
    except IntegrityError as error:
        if sqlstates.constraint(error) != f"{table}_pkey":
            raise
        remedy = "run `manage.py tenantfair_doctor --fix`, and then the move again"
        raise MoveRefused(f"the identity of {table} on {database.alias!r} is behind; {remedy}") from error


def delete_silently(rows: QuerySet[Any]) -> None:
    """Delete rows without Django's cascades and signals, because they still exist on the target."""
    rows._raw_delete(rows.db)


def reference_error(alias: str, tables: set[str]) -> MoveRefused:
    return MoveRefused(
        f"rows of {', '.join(sorted(tables))} on {alias!r} refer to the tenant's unfinished runs or"
        " periodic tasks, or to an unfinished batch or its runs; clear these foreign keys first"
    )
