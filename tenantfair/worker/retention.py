"""Prunes finished runs by `TENANTFAIR["RETENTION"]`, one small batch at a time."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from tenantfair import metrics
from tenantfair.conf import get_settings
from tenantfair.runs.pruning import prune_in_batches

_BATCH: Final = 200
_SHORTEST_PAUSE: Final = 0.01
# The pause between rounds is the shortest age, within these bounds.
_ROUND_SECONDS: Final = (1.0, 60.0)


class Retention:
    """Walks over the old runs of each final state in rounds. Workers skip each other's locked batches."""

    def __init__(self, using: str) -> None:
        self._using = using
        self._round: Iterator[None] | None = None
        self._next_at = 0.0

    @property
    def is_pruning(self) -> bool:
        """Whether a round has begun and not ended."""
        return self._round is not None

    def step(self) -> float:
        """Prune one batch if it is time to, and return the seconds until the next one."""
        ages = get_settings().retention
        if not ages:
            self._round = None
            return math.inf
        began = time.monotonic()
        if began >= self._next_at:
            # Set first, so that an error ends the round.
            batches, self._round = self._round or self._batches(ages), None
            self._next_at = began + min(max(min(ages.values()), _ROUND_SECONDS[0]), _ROUND_SECONDS[1])
            for _ in batches:
                # Pausing as long as the batch took leaves at least half of the time to claims.
                now = time.monotonic()
                self._round, self._next_at = batches, now + max(now - began, _SHORTEST_PAUSE)
                break
        return self._next_at - time.monotonic()

    def _batches(self, ages: dict[str, float]) -> Iterator[None]:
        for state, seconds in ages.items():
            for deleted in prune_in_batches(state, timedelta(seconds=seconds), _BATCH, using=self._using):
                metrics.increment("tenantfair_pruned_runs_total", deleted, state=state)
                yield
