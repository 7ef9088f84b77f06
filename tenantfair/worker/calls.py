"""The statements of one dispatcher: claims, the idle check before them, and the sweep."""

from __future__ import annotations

import math
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Final

from tenantfair import claim
from tenantfair.claim.base import ClaimBatch, Preference

_MORE_SECONDS: Final = 0.25
_SWEEP_SECONDS: Final = 5.0

# The dispatchers of one process ask and claim one after the other. Woken together, they would otherwise queue
# for the policy row, all told that there is work, which the first of them takes.
_turns: Final[defaultdict[str, threading.Lock]] = defaultdict(threading.Lock)


class Calls:
    """Claims on one database alias and remembers what the last call says about the next.

    `asked_at` is when the last call was made, `more_until` until when it lets more work be expected: a
    quarter of a second after a call that was filled. `due_at` is when the next scheduled run or token is due.
    Each call is made inside `deadline()`.
    """

    def __init__(
        self,
        alias: str,
        deadline: Callable[[], AbstractContextManager[None]] = nullcontext,
        *,
        queues: Sequence[str] | None = None,
        reserve: int = 0,
    ) -> None:
        self._deadline = deadline
        self._alias = alias
        self._queues = queues
        self._reserve = reserve
        self._preference: Preference = "ready"
        self._swept_at = -math.inf
        self._sweep_after = 0
        self.asked_at = 0.0
        self.more_until = 0.0
        self.due_at = math.inf

    def claim(self, demand: int, *, asks: bool, spare: int = 0) -> ClaimBatch | None:
        """Make one call; None, and no call, when it `asks` first and nothing could be granted.

        The question is left out while more work is expected anyway. `spare` threads are free beyond the
        demand, and count towards the reserve.
        """
        with _turns[self._alias], self._deadline():
            self.asked_at = time.monotonic()
            if asks and self.asked_at >= self.more_until:
                seconds = claim.next_claim_in(queues=self._queues, using=self._alias)
                if seconds != 0:
                    self._expect(seconds)
                    return None
                self.asked_at = time.monotonic()
            batch = claim.claim_due(
                demand,
                preference=self._preference if demand == 1 else None,
                using=self._alias,
                queues=self._queues,
                reserve=max(self._reserve - spare, 0),
            )
        if demand == 1:
            self._preference = "expired" if self._preference == "ready" else "ready"
        self._expect(batch.call.next_in)
        filled = batch.call.outcomes >= demand
        self.more_until = time.monotonic() + _MORE_SECONDS if filled else 0.0
        return batch

    def sweep(self) -> int:
        """Sweep the next stretch of the ring, at most every five seconds; return how many tenants it woke."""
        if time.monotonic() < self._swept_at + _SWEEP_SECONDS:
            return 0
        self._swept_at = time.monotonic()
        with self._deadline():
            self._sweep_after, lost = claim.sweep(self._sweep_after, using=self._alias)
        return lost

    def _expect(self, seconds: float | None) -> None:
        self.due_at = math.inf if seconds is None else time.monotonic() + seconds
