"""What a worker knows about the other workers of one database, from their reports (decision 0022)."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import timedelta
from typing import Final, NamedTuple
from uuid import UUID

from tenantfair.db import Database
from tenantfair.models.monitoring import REPORT_INTERVAL
from tenantfair.sql import statement
from tenantfair.worker.config import WorkerConfig

# How long a report counts. It may be one interval old when it is read, and is read again after another.
_TRUSTED: Final = 2 * REPORT_INTERVAL


class Peers(NamedTuple):
    """Other workers that serve the same `queues` (None: all), and until when their reports count."""

    workers: int
    until: float
    queues: frozenset[str] | None = None
    is_listening: bool = True
    # Whether one of them has started before this worker.
    has_older: bool = False
    # Whether they had a free thread.
    has_room: bool = True


def read_peers(database: Database, own_id: UUID, now: float) -> list[Peers]:
    """Return the other workers that claim runs. `now` is the time of `time.monotonic()`."""
    sql = statement("report_settings") + statement("other_workers")
    return [
        Peers(
            row["workers"],
            now + (_TRUSTED - timedelta(seconds=row["age"])).total_seconds(),
            row["queues"] and frozenset(json.loads(row["queues"])),
            row["is_listening"],
            row["has_older"],
            row["has_room"],
        )
        for row in database.in_one_message(sql, {"id": own_id, "silence": _TRUSTED})
    ]


class Fleet:
    """Says how much a worker may leave to others. Without recent reports, it is alone."""

    def __init__(self, config: WorkerConfig) -> None:
        self._config = config
        # The reporter replaces it whole, because other threads read it.
        self.peers: Sequence[Peers] = ()

    def rivals(self, now: float) -> int:
        """Return how many others would answer a wake-up in the least served of this worker's queues.

        It is 0 if the worker's own command has that many.
        """
        config = self._config
        free = [each for each in self._alive(now) if each.has_room]
        awake = [each for each in free if each.is_listening or not config.listen]
        fewest = min(
            sum(each.workers for each in awake if each.queues is None or queue in each.queues)
            for queue in config.queues or [None]
        )
        return fewest if fewest >= config.command_size else 0

    def deputies(self, now: float) -> int:
        """Return how many workers, this one included, share one worker's upkeep beside the oldest.

        It is 0 for the oldest itself, and in a single command.
        """
        alive = self._alive(now)
        others = sum(each.workers for each in alive)
        return others if others >= self._config.command_size and any(each.has_older for each in alive) else 0

    def _alive(self, now: float) -> list[Peers]:
        return [each for each in self.peers if each.until > now]
