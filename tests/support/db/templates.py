"""Further databases for tests. Each is a copy of a template, which takes a tenth of the time of migrating."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.db import connection, connections
from psycopg import errors, sql

from tests.support.db.domains import alias_to, migrate
from tests.support.db.rows import connect

_created: set[str] = set()


@contextmanager
def cloned_domain(schema: str, **options: Any) -> Iterator[str]:
    """Yield an alias that leads to a fresh install in the schema `schema` of a new database."""
    database = f"{connection.settings_dict['NAME']}_{schema}"
    template = f"{database}_template"
    if template not in _created:
        _create(template, "template1")
        with alias_to(template, schema) as alias, connections[alias].cursor() as cursor:
            cursor.execute(f"CREATE SCHEMA {connection.ops.quote_name(schema)}")
            migrate(alias)
        _created.add(template)
    _create(database, template)
    # It is dropped later, because DROP DATABASE sleeps for 100 ms if a session is still exiting.
    _created.add(database)
    with alias_to(database, schema, **options) as alias:
        yield alias


def drop_databases() -> None:
    while _created:
        _drop(_created.pop())


def _create(database: str, template: str) -> None:
    _drop(database)
    _administer("CREATE DATABASE {} TEMPLATE {} STRATEGY file_copy", database, template)


def _drop(database: str) -> None:
    try:
        _administer("DROP DATABASE IF EXISTS {} WITH (FORCE)", database)
    except errors.InsufficientPrivilege:
        # An ordinary user may not force autovacuum out. A plain DROP ends it.
        _administer("DROP DATABASE {}", database)


def _administer(statement: str, *databases: str) -> None:
    with connect(dbname="postgres") as session:
        session.execute(sql.SQL(statement).format(*map(sql.Identifier, databases)))
