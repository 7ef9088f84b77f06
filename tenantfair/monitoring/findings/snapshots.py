"""The warning about a transaction or a standby that keeps so many dead rows that claims are slow."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from tenantfair.core.display import printable
from tenantfair.db import Database
from tenantfair.monitoring.figures import Figures
from tenantfair.monitoring.findings.records import Problem, Thresholds

# Reading this many takes about as long as the rest of a claim.
MOST_DEAD_CLAIMS: Final = 20_000


class Holder(NamedTuple):
    """What holds vacuum back: a session, a prepared transaction or a replication slot, perhaps unused."""

    label: str
    seconds: float | None
    is_unused: bool


def holders(database: Database) -> list[Holder]:
    """Return all that holds vacuum back, the oldest first."""
    return [Holder(*row) for row in database.rows("vacuum_holders")]


def old(figures: Figures, thresholds: Thresholds) -> Iterator[Problem]:
    """Find the oldest holder, once claims suffer from it."""
    if figures.among is not None:
        return
    database = Database(figures.using)
    dead = database.value("dead_claims", {"least": MOST_DEAD_CLAIMS})
    if dead >= MOST_DEAD_CLAIMS and (found := holders(database)):
        label = printable(found[0].label)
        message = f"Claims for busy tenants are slowed by {dead} dead rows. Vacuum is held back by: {label}."
        yield Problem("old_snapshot", dead, MOST_DEAD_CLAIMS, message, name=label)
