"""Lets threads take turns with a limited number of database connections.

A task may hang during its turn, or wait for another task that needs one. So when the turns stop changing
hands, the waiting runs are put off, and their slots serve other runs.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final
from uuid import UUID

from tenantfair.claim.records import Lease
from tenantfair.conf import get_settings
from tenantfair.execution.context import AttemptEnded
from tenantfair.execution.control import CallControl, TaskInterrupted
from tenantfair.runs import Outcome, Released, Snoozed
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.telemetry.logs import EventLog

log = EventLog(logging.getLogger("tenantfair.worker"))

# A turn is not recalled before this age, so that a few queries in a row use one session.
_SHORTEST_TURN: Final = 0.02
# A waiting thread wakes this often to see whether its task was stopped, and less often in a long line.
_CHECK_SECONDS: Final = 0.1
_MOST_CHECKS_A_SECOND: Final = 2000
# After this long without a free turn, the waiting runs are put off for as long again.
_PATIENCE_SECONDS: Final = 10.0
# The same where only an operator would start the run again. Also for an attempt that has given a turn back:
# runs with several slow queries could otherwise make each other start over for ever.
_LONG_PATIENCE_SECONDS: Final = 600.0


def put_off(lease: Lease, seconds: float) -> Outcome:
    """Return the outcome of an attempt that has begun and got no connection. It counts as no failure."""
    if _is_manual():
        return Released(lease, started=False, interrupted=True)
    return Snoozed(lease, delay=timedelta(seconds=seconds), is_imposed=True)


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

    A wait does not count towards the task's time limit, or one tenant's slow tasks would use up the limits of
    others. With `times_own_waits` it does count if the task's own tenant holds turns.

    The second thread of an attempt shares the turn of the first, which may be waiting for it.
    """

    def __init__(self, size: int, *, keeps_room: bool = False, times_own_waits: bool = False) -> None:
        self.size = size
        self._keeps_room = keeps_room
        self._times_own_waits = times_own_waits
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
        # By tenant, the runs that have been put off since there last was room for it.
        self._put_off: dict[str | None, set[UUID]] = {}

    def admit(self, lease: Lease) -> Outcome | None:
        """Put a run off again if there has been no room for it since, or it would repeat its first steps."""
        if lease.run_id not in self._put_off.get(lease.tenant_id, ()):
            return None
        self._recall()
        return Snoozed(lease, delay=timedelta(seconds=_PATIENCE_SECONDS), is_imposed=True)

    def take(self, thread: int, turn: Turn, alias: str) -> None:
        """Wait until `thread` has a turn. Raises `AttemptEnded`, or `TaskInterrupted` for a stopped task."""
        if thread in self.held:
            return
        lease = turn.lease
        is_timed = self._times_own_waits and lease.tenant_id in self._by_tenant
        try:
            with self._lock:
                self.waiting[thread] = turn
                self._hand_out()
            with nullcontext() if is_timed else turn.control.untimed():
                has_turn = self._wait(thread, turn)
        finally:
            with self._lock:
                self.waiting.pop(thread, None)
                if (first := self._first()) is not None:
                    first.wakeup.set()
        if not has_turn:
            message = "Run %s is put off: other tasks keep all connections to %r that it may use"
            log.warning("run_put_off", message, lease.run_id, alias, **run_facts(lease))
            raise AttemptEnded(put_off(lease, _PATIENCE_SECONDS))
        # In a pool there may be no connection for a second thread until the first gives its own back.
        for other in self.held.copy().values():
            if other.control is turn.control and other is not turn and other.recall:
                other.recall()

    def end(self, thread: int) -> None:
        """End the turn of `thread`, if it has one."""
        if thread not in self.held and thread not in self.waiting:
            return
        with self._lock:
            self.waiting.pop(thread, None)  # an interruption may have left it there
            self.held.pop(thread, None)
            self._count()
            self._put_off = {
                tenant: ids for tenant, ids in self._put_off.items() if not self._has_room(tenant)
            }
            self._hand_out()

    def _wait(self, thread: int, turn: Turn) -> bool:
        patience = _LONG_PATIENCE_SECONDS if _is_manual() or turn.control.has_had_turn else _PATIENCE_SECONDS
        tenant = turn.lease.tenant_id
        # Turns that can be recalled may have lain unused, so their age says nothing.
        earliest = turn.since if turn.recall else 0.0
        while True:
            with self._lock:
                if thread in self.held:
                    return True
                if turn.control.is_asked and not turn.is_urgent:
                    raise TaskInterrupted
                # While turns are free, it waits for its own tenant, however busy the others are.
                is_full = self._taken >= self.size
                moved_at = self._moved_at if is_full else self._served_at.get(tenant, self._moved_at)
                if time.monotonic() - max(moved_at, earliest) > patience:
                    self._put_off.setdefault(tenant, set()).add(turn.lease.run_id)
                    del self.waiting[thread]
                    return False
                is_first = self._first() is turn
                turn.wakeup.clear()
            if is_first:
                self._recall()
            pause = max(_CHECK_SECONDS, len(self.waiting) / _MOST_CHECKS_A_SECOND)
            turn.wakeup.wait(_SHORTEST_TURN if is_first else pause)

    def _first(self) -> Turn | None:
        """Return the oldest request. Its thread recalls turns on behalf of all that wait."""
        return next(iter(self.waiting.values()), None)

    def _recall(self) -> None:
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
        return self._taken < self.size and (turn.is_urgent or self._has_room(turn.lease.tenant_id))

    def _has_room(self, tenant: str | None) -> bool:
        return self.size - self._taken > (self._by_tenant.get(tenant, 0) if self._keeps_room else 0)

    def _count(self) -> None:
        self._by_attempt, self._by_tenant = Counter(), Counter()
        for turn in self.held.values():
            is_second = self._by_attempt[turn.control] == 1
            self._by_attempt[turn.control] += 1
            self._by_tenant[turn.lease.tenant_id] += not is_second
        self._taken = self._by_tenant.total()
        self._served_at = {tenant: at for tenant, at in self._served_at.items() if tenant in self._by_tenant}


def _is_manual() -> bool:
    return get_settings().lease_recovery == "manual"
