"""Commits the empty row of a new tenant apart from the transaction that gives it its first limit.

Every commit of a run needs its tenant's row. If an open transaction had inserted that, no run of the tenant
could be sent at once until it ends.
"""

from __future__ import annotations

import weakref
from collections.abc import Sequence
from typing import Final

from django.db import Error, transaction

from tenantfair.db import Database, dedicated
from tenantfair.db.deadlines import Deadline
from tenantfair.policy.placement import is_one_of_many
from tenantfair.sql import statement

# A pooler makes the second connection wait while callers hold all of its own.
_PATIENCE_SECONDS: Final = 2


class _SecondConnection:
    """It stays open as long as Django keeps it as a commit hook, so one transaction connects only once."""

    def __init__(self, database: Database) -> None:
        options = database.connection.settings_dict["OPTIONS"] | {"connect_timeout": _PATIENCE_SECONDS}
        self.connection = dedicated.create(database.alias, options)
        self.has_failed = False
        self.connection.inc_thread_sharing()
        weakref.finalize(self, self.connection.close)

    def __call__(self) -> None:
        """Do nothing."""


def create_apart(database: Database, scope_keys: Sequence[str]) -> None:
    """Commit the missing rows by themselves. If that fails, the caller's transaction creates them."""
    # Among many databases, the row says where the tenant lives, which a rollback must undo.
    if not database.in_transaction or database.is_under_test_case or is_one_of_many(database.alias):
        return
    missing, table = database.one("missing_partitions", {"scope_keys": list(scope_keys)})
    if not missing or (second := _second_connection(database)).has_failed:
        return
    connection = second.connection
    try:
        with dedicated.installed(connection), Deadline(lambda: connection.connection, _PATIENCE_SECONDS):
            database.in_one_message(statement("create_partitions"), {"scope_keys": missing, "table": table})
    except Error:
        second.has_failed = True


def _second_connection(database: Database) -> _SecondConnection:
    kept = vars(database.connection).get("_tenantfair_second_connection")
    second: _SecondConnection | None = kept and kept()
    if second is None:
        second = _SecondConnection(database)
        if database.connection.in_atomic_block:
            transaction.on_commit(second, using=database.alias)
            vars(database.connection)["_tenantfair_second_connection"] = weakref.ref(second)
    return second
