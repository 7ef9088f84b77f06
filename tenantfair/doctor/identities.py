"""Finds the identity columns whose next number is in use, as after logical replication."""

from __future__ import annotations

from typing import NamedTuple

from tenantfair import schema
from tenantfair.db import Database


class Identity(NamedTuple):
    """An identity column, the last number that its sequence has handed out, and the highest in its table."""

    table: str
    column: str
    sequence: str
    last: int
    highest: int

    def __str__(self) -> str:
        return f"{self.table}.{self.column} goes on at {self.last + 1} and has {self.highest}"


def identities_behind(database: Database) -> list[Identity]:
    """Return those of all the app's tables. One that the role may not read is left out."""
    rows = database.rows("doctor_identities", {"tables": schema.tables()})
    found = (Identity._make([*columns, *database.raw(query)[0]]) for *columns, query in rows)
    return [identity for identity in found if identity.last < identity.highest]
