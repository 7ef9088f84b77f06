"""Forwards the runs of tenants that have moved to another database."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Final

from tenantfair import databases
from tenantfair.moving import forwarding

_ROUND_SECONDS: Final = 2.0


class Forwarder:
    """Looks for such runs in rounds. `start` sends them in a thread, so that a slow target delays nothing."""

    def __init__(self, using: str, *, start: Callable[[Callable[[], None]], Future[None]]) -> None:
        self._using = using
        self._start = start
        self._round: Future[None] | None = None
        self._next_at = 0.0

    @property
    def is_sending(self) -> bool:
        """Whether a round has begun and not ended."""
        return self._round is not None and not self._round.done()

    def step(self) -> float:
        """Begin a round if it is due, and return the seconds until the next. Raises the last one's error."""
        if len(databases.aliases()) == 1:
            return math.inf
        if (wait := self._next_at - time.monotonic()) > 0:
            return wait
        self._next_at = time.monotonic() + _ROUND_SECONDS
        if not self.is_sending:
            ended, self._round = self._round, None
            if routes := forwarding.pending(self._using):
                self._round = self._start(partial(forwarding.forward, routes))
            if ended is not None:
                ended.result()
        return _ROUND_SECONDS
