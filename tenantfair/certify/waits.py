"""Tracks the waits at each cursor, and compares each with the bound when it ends."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator, Set
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import Final

from tenantfair.certify.domain import Domain, Recent
from tenantfair.certify.record import NEVER, Alarm, Call, Claim, Cursor
from tenantfair.certify.verdict import Counts, Reason, Rule, Verdict, Window, bound

# Parking deletes at most this many alarms of one position.
_ALARMS_OF_A_POSITION: Final = 1024


@dataclass(slots=True, kw_only=True)
class Wait:
    """A wait that has not ended. With a `reason` it can still break the bound, but it cannot pass."""

    scope: str
    root: str
    position: int
    # The cursor's totals and the domain's tick when it began.
    since: Counts
    tick: int
    budget: int
    is_beyond_lap: bool
    reason: Reason | None
    # Members of its group that went to the back after this tick are behind it.
    in_line: int
    # How many members that were ahead of it in its group have been visited since.
    members_ahead: int = 0
    shares_turn: bool = False
    misses: int = 0
    unexplained_misses: int = 0


class Waits:
    """The open waits at one cursor, and its calls' totals. A wait's counts are differences of totals."""

    def __init__(self, domain: Domain, verdict: Verdict) -> None:
        self.turns = self.runs = self.finished_calls = 0
        self.by_scope: dict[str, Wait] = {}
        self._domain, self._verdict = domain, verdict
        self._by_root: dict[str, dict[str, Wait]] = {}
        self._ring: list[tuple[int, str]] = []
        # Entry i has the roots that had a turn at a weight above i, so their counts add up to the weights.
        self._served = [Recent()]

    def at(self, root: str) -> list[Wait]:
        return list(self._by_root.get(root, {}).values())

    def roots(self) -> Iterator[str]:
        return iter(self._by_root)

    def between(self, after: int, until: int) -> list[str]:
        """Return the roots with a wait at the positions in (after, until]."""
        first, last = (bisect_left(self._ring, (position + 1,)) for position in (after, until))
        return [root for _, root in self._ring[first:last]]

    def add(self, wait: Wait) -> None:
        if wait.root not in self._by_root:
            insort(self._ring, (wait.position, wait.root))
        self._by_root.setdefault(wait.root, {})[wait.scope] = self.by_scope[wait.scope] = wait

    def count(self, root: str, weight: int, runs: int, *, is_new_turn: bool) -> None:
        """Count a grant against every open wait."""
        self.turns += is_new_turn
        # A turn that is continued was counted before, but is new to the waits that began with this call.
        for wait in () if is_new_turn else reversed(self.by_scope.values()):
            if wait.since.calls < self.finished_calls:
                break
            wait.since = wait.since._replace(grants=wait.since.grants - 1)
        self.runs += runs
        self._served += [Recent() for _ in range(weight - len(self._served))]
        tick = self._domain.tick()
        for served in self._served[:weight]:
            served.see(root, tick)

    def end(self, scope: str) -> None:
        """End a tenant's wait, if it has one, with the call that is under way or comes next."""
        wait = self.by_scope.pop(scope, None)
        if wait is None:
            return
        del self._by_root[wait.root][scope]
        if not self._by_root[wait.root]:
            del self._by_root[wait.root]
            del self._ring[bisect_left(self._ring, (wait.position, wait.root))]

        window = self._measure(wait)
        if not window.holds:
            counts = zip(Counts._fields, window.seen, window.limit, strict=True)
            detail = ", ".join(f"{seen} of {limit} {what}" for what, seen, limit in counts)
            self._verdict.broken(Rule.BOUND, detail, scope)
        if wait.reason:
            self._verdict.ineligible[wait.reason] += 1
        else:
            self._verdict.windows.append(window)

    def _measure(self, wait: Wait) -> Window:
        since = wait.since
        seen = Counts(
            self.turns - since.grants, self.runs - since.outcomes, self.finished_calls + 1 - since.calls
        )
        cohort = 1 + self._served[0].after(wait.tick)
        ring = max(cohort, self._domain.awake_since(wait.tick) + wait.shares_turn)
        limit = bound(
            rounds=1 + wait.misses + wait.members_ahead + wait.is_beyond_lap,
            cohort=cohort,
            weights=sum(served.after(wait.tick) for served in self._served),
            ring=ring,
            budget=wait.budget,
        )
        return Window(wait.scope, cohort, ring, wait.misses, wait.budget, seen, limit)


class Rotation:
    """Follows one cursor across its calls, and opens and ends waits between them.

    It reviews only the roots that a write or the clock has affected since the cursor's last call.
    `busy_at_start` has the roots that had runs when the recording began.
    """

    def __init__(self, domain: Domain, verdict: Verdict, busy_at_start: Set[str]) -> None:
        self.waits = Waits(domain, verdict)
        self.affected = domain.busy_roots()
        # The runs of the turn that is open, and the greatest weight that its tenant had during it.
        self.turn = (0, 0)
        # The tick at which each member of a group last went to the back of this cursor's order.
        self.sent_back: dict[str, int] = {}
        self._domain, self._busy_at_start = domain, busy_at_start
        self._cursor: Cursor | None = None
        self._lease = 0
        # A heap of the times at which a root gets a run that could start.
        self._timers: list[tuple[int, str]] = []
        # The time of each earlier call, with the roots that it reviewed.
        self._reviews: list[tuple[int, set[str]]] = []

    def begin(self, call: Call) -> None:
        """Open and end waits according to the call's first snapshot."""
        claim, waits, budget = call.claim, self.waits, self._domain.policy.budget
        if claim.before != self._cursor:
            self.turn = (claim.before.turn_used, claim.before.turn_used + 1)
            self.give_up(Reason.MISSING)
        alarms = [c.position for batch in call.batches for c in batch.changes if isinstance(c, Alarm)]
        has_more_alarms = len(alarms) >= min(budget, _ALARMS_OF_A_POSITION)
        since = Counts(waits.turns, waits.runs, waits.finished_calls)
        waiting = {root: self.review(root, claim) for root in sorted(self._to_review(claim))}
        for root, scopes in waiting.items():
            position = self._domain[root].position
            for wait in waits.at(root):
                wait.budget = min(wait.budget, budget)
            if scopes and has_more_alarms and not (position in alarms or self._domain.is_awake(root, claim)):
                # A call of another cursor may have parked the root since its waits began.
                for wait in waits.at(root):
                    waits.end(wait.scope)
                self.affected.add(root)
                continue
            for scope in sorted(scope for scope in scopes if scope not in waits.by_scope):
                tick = self._domain.tick()
                waits.add(
                    Wait(
                        scope=scope,
                        root=root,
                        position=position,
                        since=since,
                        tick=tick,
                        budget=budget,
                        is_beyond_lap=position > (claim.before.lap_end or NEVER),
                        reason=Reason.BEGAN if self._cursor is None and root in self._busy_at_start else None,
                        in_line=tick,
                    )
                )
        self._cursor = claim.after

    def review(self, root: str, claim: Claim) -> set[str]:
        """End the waits at a root that are over, and return the tenants that wait there."""
        waiting, next_at = self._domain.waiting(root, claim)
        for wait in self.waits.at(root):
            has_moved = self._domain[wait.scope].joined > wait.tick
            if wait.scope not in waiting or has_moved or wait.position != self._domain[root].position:
                self.waits.end(wait.scope)
        if next_at < NEVER:
            heappush(self._timers, (next_at, root))
        return waiting

    def give_up(self, reason: Reason) -> None:
        """End every wait, and count it as ineligible for `reason`."""
        for wait in list(self.waits.by_scope.values()):
            wait.reason = wait.reason or reason
            self.affected.add(wait.root)
            self.waits.end(wait.scope)

    def _to_review(self, claim: Claim) -> set[str]:
        roots, self.affected = self.affected, set()
        if claim.lease != self._lease:
            self._lease = claim.lease
            roots |= self._domain.busy_roots()
        while self._timers and self._timers[0][0] <= claim.now:
            roots.add(heappop(self._timers)[1])
        # A call reads the clock before it waits for the lock, so its time can be before the last call's.
        while self._reviews and self._reviews[-1][0] > claim.now:
            roots |= self._reviews.pop()[1]
        self._reviews.append((claim.now, roots))
        return roots
