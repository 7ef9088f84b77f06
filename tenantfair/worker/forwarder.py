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
from tenantfair.worker.backoff import is_logged

_ROUND_SECONDS: Final = 2.0


class Forwarder:
    """Looks for such runs in rounds. `start` sends them in a thread, so that a slow target delays nothing."""

    def __init__(self, using: str, *, start: Callable[[Callable[[], None]], Future[None]]) -> None:
        self._using = using
        self._start = start
        self._round: Future[None] | None = None
        self._next_at = 0.0
        self._failures = 0

    @property
    def is_sending(self) -> bool:
        """Whether a round has begun, and `collect()` has not seen its end."""
        return self._round is not None

    def collect(self) -> None:
        """Note the end of a round, and raise its error if that is to be logged."""
        if self._round is not None and self._round.done():
            ended, self._round = self._round, None
            self._failures = 0 if ended.exception() is None else self._failures + 1
            if is_logged(self._failures):
                ended.result()

    def step(self) -> float:
        """Begin a round if it is due, and return the seconds until the next."""
        if len(databases.aliases()) == 1:
            return math.inf
        self.collect()
        if (wait := self._next_at - time.monotonic()) > 0:
            return wait
        self._next_at = time.monotonic() + _ROUND_SECONDS
        if self._round is None and (routes := forwarding.pending(self._using)):
            self._round = self._start(partial(forwarding.forward, routes))
        return _ROUND_SECONDS
