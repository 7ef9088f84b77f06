"""Lets threads take turns with a limited number of database connections.

A task may hang during its turn, or wait for another task that needs one. So when the turns have not changed
hands for long, a waiting task gets the error of a full server.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import psycopg

from tenantfair.claim.records import Lease
from tenantfair.execution.connections import waiting
from tenantfair.execution.control import CallControl, TaskInterrupted

# A turn is not recalled before this age, so that a few queries in a row use one session.
_SHORTEST_TURN: Final = 0.02
# A waiting thread wakes this often to see whether its task was stopped, and less often in a long line.
_CHECK_SECONDS: Final = 0.1
_MOST_CHECKS_A_SECOND: Final = 2000
_REASON: Final = "other tasks keep all connections that it may use"


@dataclass(eq=False, slots=True)
class Turn:
    """One thread's turn, from its request to its end."""

    lease: Lease
    control: CallControl
    # Asks the thread to end its turn as soon as it can. It must not block.
    recall: Callable[[], None] | None = None
    # Whether it only cleans up after its task. It then goes first, and may exceed its tenant's share.
    is_urgent: bool = False
    # When it was requested, and later when it began.
    since: float = field(default_factory=time.monotonic)
    wakeup: threading.Event = field(default_factory=threading.Event)


class Turns:
    """Hands out `size` turns: to the tenant that has the fewest, then to the thread that has waited longest.

    With `keeps_room`, a tenant gets a turn only while it has fewer than are free. So one tenant holds at most
    half of them, the next half of the rest, and so on.

    A wait does not count towards the task's time limit, or slow tasks would use up the limits of others.

    The second thread of an attempt shares the turn of the first, which may be waiting for it.
    """

    def __init__(self, size: int, *, keeps_room: bool = False) -> None:
        self.size = size
        self._keeps_room = keeps_room
        self._lock = threading.Lock()
        # Both by thread.
        self.held: dict[int, Turn] = {}
        self.waiting: dict[int, Turn] = {}
        # Derived from `held`.
        self._by_attempt: Counter[CallControl] = Counter()
        self._by_tenant: Counter[str | None] = Counter()
        self._taken = 0
        # When a turn last began: any, and one of each tenant that has turns.
        self._moved_at = 0.0
        self._served_at: dict[str | None, float] = {}

    def take(self, thread: int, turn: Turn, alias: str) -> None:
        """Wait until `thread` has a turn. Raises `TooManyConnections`, or `TaskInterrupted` if stopped."""
        if thread in self.held:
            return
        try:
            with self._lock:
                self.waiting[thread] = turn
                self._hand_out()
            with turn.control.untimed():
                self._wait(thread, turn, alias)
        finally:
            with self._lock:
                self.waiting.pop(thread, None)
                if (first := self._first()) is not None:
                    first.wakeup.set()
        # In a pool there may be no connection for a second thread until the first gives its own back.
        for other in self.held.copy().values():
            if other.control is turn.control and other is not turn and other.recall:
                other.recall()

    def end(self, thread: int) -> None:
        if thread not in self.held and thread not in self.waiting:
            return
        with self._lock:
            self.waiting.pop(thread, None)  # an interruption may have left it there
            self.held.pop(thread, None)
            self._count()
            self._hand_out()

    def _wait(self, thread: int, turn: Turn, alias: str) -> None:
        tenant, began_at = turn.lease.tenant_id, turn.since
        while True:
            with self._lock:
                if thread in self.held:
                    return
                if turn.control.is_asked and not turn.is_urgent:
                    raise TaskInterrupted
                # While turns are free, it waits for its own tenant, however busy the others are.
                is_full = self._taken >= self.size
                moved_at = self._moved_at if is_full else self._served_at.get(tenant, self._moved_at)
                if time.monotonic() - max(moved_at, began_at) > waiting.PATIENCE_SECONDS:
                    del self.waiting[thread]
                    raise psycopg.errors.TooManyConnections(f"no connection to {alias!r}: {_REASON}")
                is_first = self._first() is turn
                turn.wakeup.clear()
            if is_first:
                self.recall()
            if time.monotonic() - began_at > waiting.QUIET_SECONDS:
                waiting.log_once(turn.lease, turn.control, alias, _REASON)
            pause = max(_CHECK_SECONDS, len(self.waiting) / _MOST_CHECKS_A_SECOND)
            turn.wakeup.wait(_SHORTEST_TURN if is_first else pause)

    def _first(self) -> Turn | None:
        """Return the oldest request. Its thread recalls turns on behalf of all that wait."""
        return next(iter(self.waiting.values()), None)

    def recall(self) -> None:
        """Ask the threads that can give their sessions back to do so."""
        began_before = time.monotonic() - _SHORTEST_TURN
        for turn in self.held.copy().values():
            if turn.recall and turn.since <= began_before:
                turn.recall()

    def _hand_out(self) -> None:
        while ready := [thread for thread, turn in self.waiting.items() if self._may_begin(turn)]:
            thread = min(ready, key=self._rank)
            turn = self.held[thread] = self.waiting.pop(thread)
            turn.since = self._moved_at = self._served_at[turn.lease.tenant_id] = time.monotonic()
            self._count()
            turn.wakeup.set()

    def _rank(self, thread: int) -> tuple[bool, int]:
        turn = self.waiting[thread]
        return not turn.is_urgent, self._by_tenant.get(turn.lease.tenant_id, 0)

    def _may_begin(self, turn: Turn) -> bool:
        if self._by_attempt.get(turn.control) == 1:
            return True
        needs_room = self._keeps_room and not turn.is_urgent
        return self.size - self._taken > (self._by_tenant.get(turn.lease.tenant_id, 0) if needs_room else 0)

    def _count(self) -> None:
        self._by_attempt, self._by_tenant = Counter(), Counter()
        for turn in self.held.values():
            is_second = self._by_attempt[turn.control] == 1
            self._by_attempt[turn.control] += 1
            self._by_tenant[turn.lease.tenant_id] += not is_second
        self._taken = self._by_tenant.total()
        self._served_at = {tenant: at for tenant, at in self._served_at.items() if tenant in self._by_tenant}
