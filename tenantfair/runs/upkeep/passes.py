"""Lists the passes over runs and tenants that no claim makes.

A worker takes short steps of each. `--batch` and `testing.drain()` finish each.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Final, NamedTuple

from tenantfair.claim import handovers
from tenantfair.db import Database
from tenantfair.policy import aside, pause_ends, queues
from tenantfair.runs.successors import follow_ups
from tenantfair.runs.upkeep import expiring


class Pass(NamedTuple):
    """Work that comes in batches."""

    title: str
    # The column of maintenance_look.sql that says whether there is any.
    when: str
    # Takes the time, or None for the database's. A batch that ends or creates runs yields their number.
    batches: Callable[[Database, datetime | None], Iterator[int | None]]

    def finish(self, database: Database, now: datetime | None = None) -> int:
        """Do all the work, and return how many runs it has ended or created."""
        return sum(filter(None, self.batches(database, now)))


# Expiry is first, because it may free the key for which a follow-up waits.
PASSES: Final = (
    Pass("Expiring runs", "has_late", expiring.expire_in_batches),
    Pass("Creating follow-ups", "has_absorbed", lambda database, _: follow_ups.create_in_batches(database)),
    Pass("Passing serial keys on", "has_handover", handovers.pass_on_in_batches),
    Pass("Resuming tasks", "has_aside", lambda database, _: aside.put_back(database)),
    Pass("Resuming tenants", "has_due_pause", pause_ends.resume_in_batches),
    Pass("Resuming queues", "has_due_queue", queues.resume_due),
)
