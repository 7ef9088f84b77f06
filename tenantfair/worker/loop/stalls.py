"""Accounts for the time during which a shared event loop is held up, and by whom.

A round is the work between two waits for events. One that takes long is a stall: it has delayed every
attempt on the loop, except for the time that the attempt itself has taken of it.
"""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from concurrent.futures import Executor, Future
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from tenantfair.worker.context import Context
from tenantfair.worker.leases import HeldLease

_SHORTEST_STALL: Final = 0.02


@dataclass(eq=False, slots=True)
class Guest:
    """An attempt, as the loop knows it. Its tasks and callbacks may outlive the attempt."""

    held: HeldLease
    context: Context
    # Its part of the stalls that have ended, in seconds.
    stalled: float = 0.0
    # How often it was found blocking the loop.
    strikes: int = 0
    is_evicted: bool = False
    # What it has sent to threads and has not ended, each with the executor that it has asked for.
    jobs: dict[Future[Any], Executor | None] = field(default_factory=dict)


class Turn(NamedTuple):
    """What the loop executes. `guest` is None for the worker, asyncio, transports and ended attempts."""

    guest: Guest | None
    began_at: float


class Stalls:
    """The loop's thread reports its rounds and turns. Any thread may read."""

    def __init__(self) -> None:
        # None while the loop waits for events.
        self.turn: Turn | None = None
        # When a turn was last found to block the loop.
        self.blocked_at = 0.0
        self._lock = threading.Lock()
        self._total = 0.0
        self._round_began_at: float | None = None
        self._round_parts: defaultdict[Guest | None, float] = defaultdict(float)

    def begin_round(self) -> None:
        """Note that the loop has stopped waiting."""
        self._round_began_at = now = time.monotonic()
        self.turn = Turn(None, now)

    def pass_turn(self, guest: Guest | None) -> None:
        """Note for whom the loop works from now on."""
        last, now = self.turn, time.monotonic()
        self.turn = Turn(guest, now)
        if last is not None:
            self._round_parts[last.guest] += now - last.began_at

    def end_round(self) -> None:
        """Note that the loop is going to wait."""
        with self._lock:
            if stall := self._stall(time.monotonic()):
                self._total += stall
                for guest, seconds in self._round_parts.items():
                    if guest is not None:
                        guest.stalled += seconds
            self.turn = self._round_began_at = None
            self._round_parts.clear()

    def delay_of(self, guest: Guest) -> float:
        """Return for how long others have held the loop up since its start."""
        with self._lock:
            # In this order, so that a turn which ends meanwhile is not counted twice.
            own, turn, now = self._round_parts.get(guest, 0.0), self.turn, time.monotonic()
            if turn is not None and turn.guest is guest:
                own += now - turn.began_at
            return self._total - guest.stalled + max(self._stall(now) - own, 0.0)

    def _stall(self, now: float) -> float:
        began_at = self._round_began_at
        return now - began_at if began_at is not None and now - began_at > _SHORTEST_STALL else 0.0
