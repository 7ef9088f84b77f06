"""Finds what in the database itself keeps workers from starting runs."""

from __future__ import annotations

from datetime import timedelta

from tenantfair.core.display import printable
from tenantfair.db import Database


def is_read_only(database: Database) -> bool:
    """Return whether the server refuses every role's writes, as a standby does."""
    return bool(database.value("is_read_only_for_all"))


def locking_session(database: Database, scope_key: str, age: timedelta = timedelta(0)) -> str:
    """Describe the transaction of at least this age that locks a tenant, or the candidates; "" for none."""
    rows = database.rows("tenant_lockers", {"scope_key": scope_key, "age": age})
    return printable("; or ".join(dict.fromkeys(label for (label,) in rows)))
