"""Knows where `migrate` is at work, because a project's data migration may call us on an older schema.

Django runs such a migration before those of ours on which it does not depend. No other call pays a query.
"""

from __future__ import annotations

from typing import Any

from django.db import connections

from tenantfair.db.database import Database

# The aliases that this process is migrating, or has left on an older schema.
_unsettled: set[str] = set()


def begin(using: str, **_: Any) -> None:
    """Note that `migrate` begins. This receives `pre_migrate`."""
    _unsettled.add(using)
    vars(connections[using])["_tenantfair_migrating"] = True


def end(using: str, *, is_current: bool) -> None:
    """Note that `migrate` has ended, and whether the schema is this version's."""
    vars(connections[using]).pop("_tenantfair_migrating", None)
    if is_current:
        _unsettled.discard(using)


def is_under_way(using: str) -> bool:
    """Return whether the caller is a migration of that database."""
    return "_tenantfair_migrating" in vars(connections[using])


def lacks_column(using: str, table: str, column: str) -> bool:
    """Return whether `migrate` has yet to add a column."""
    return using in _unsettled and not Database(using).value("has_column", {"table": table, "column": column})
