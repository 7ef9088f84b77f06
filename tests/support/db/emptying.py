"""Empties the database after a transactional test, in a fraction of the time of Django's flush."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from django.apps import apps
from django.db import OperationalError, connections, transaction
from django.test import TransactionTestCase
from psycopg.errors import DeadlockDetected

from tenantfair import schema
from tenantfair.db import Database

MAX_PAGES = 8

# `post_migrate` would only fill these again, so their rows stay.
_KEPT = {"auth_permission", "django_content_type"}
_KEPT_ROWS = """
    SELECT md5(concat(
        ARRAY (SELECT kept FROM auth_permission AS kept ORDER BY id),
        ARRAY (SELECT kept FROM django_content_type AS kept ORDER BY id)
    ))
"""
_TABLES = """
    SELECT relname, pg_relation_size(oid) / current_setting('block_size')::integer, reltuples >= 0
    FROM pg_class WHERE oid = ANY (ARRAY (SELECT to_regclass(unnest(%s::text[]))))
"""


def empty(alias: str) -> None:
    """Remove the rows of all apps, except content types and permissions, and restore the policy's row."""
    connection = connections[alias]
    of_models = {model._meta.db_table for model in apps.get_models(include_auto_created=True)} - _KEPT
    with transaction.atomic(alias), connection.cursor() as cursor:
        cursor.execute(_TABLES, [[*of_models, *schema.tables()]])
        tables = cursor.fetchall()
        if connection.connection.info.parameter_status("is_superuser") == "on":
            cursor.execute(";".join(_without_triggers(tables)))
        else:
            # The triggers empty the tables that have no model.
            cursor.execute(f"TRUNCATE {', '.join(name for name, _, _ in tables if name in of_models)}")
        Database(alias).execute("restore_policy_row")


def _without_triggers(tables: list[tuple[str, int, bool]]) -> Iterator[str]:
    yield "SET LOCAL session_replication_role = replica"
    for name, pages, is_analyzed in tables:
        if pages > MAX_PAGES or is_analyzed:
            # DELETE would leave the pages and the estimate of rows, and so change the plans of later tests.
            yield f"TRUNCATE {name} CASCADE"
        elif pages:
            # The lock waits, as TRUNCATE does, for a writer that the test has left behind.
            yield f"LOCK {name} IN SHARE MODE; DELETE FROM {name}"


@contextmanager
def deleting_instead_of_flushing() -> Iterator[None]:
    """End transactional tests with `empty()`, or with a flush if content types or permissions changed."""
    flush = TransactionTestCase._fixture_teardown
    kept_at_last_flush = None

    def tear_down(case: TransactionTestCase) -> None:
        nonlocal kept_at_last_flush
        if _kept_rows() == kept_at_last_flush:
            try:
                empty("default")
            except OperationalError as error:
                # A worker's forced exit can leave a thread in its last transaction, which is now free to end.
                if not isinstance(error.__cause__, DeadlockDetected):
                    raise
                empty("default")
        else:
            flush(case)
            kept_at_last_flush = _kept_rows()

    # pytest-django derives a class from this one for each test, and has no hook for the flush.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(TransactionTestCase, "_fixture_teardown", tear_down)
        yield


def _kept_rows() -> str:
    with connections["default"].cursor() as cursor:
        cursor.execute(_KEPT_ROWS)
        return cursor.fetchone()[0]
