"""One cursor across its calls: which tenants begin and cease to wait between them."""

from __future__ import annotations

from collections.abc import Set
from heapq import heappop, heappush

from tenantfair.certify.bound import Counts
from tenantfair.certify.calls import Call
from tenantfair.certify.domain import Domain
from tenantfair.certify.record import NEVER, Alarm, Claim, Cursor
from tenantfair.certify.verdict import Reason, Verdict
from tenantfair.certify.waits import Wait, Waits

# Parking deletes at most so many alarms of one position.
_ALARMS_OF_A_POSITION = 1024


class Rotation:
    """Looks again only at the places that a write or the clock has affected since the cursor's last call.

    `older` are the places that had runs when the recording began.
    """

    def __init__(self, domain: Domain, verdict: Verdict, older: Set[str]) -> None:
        self.waits = Waits(domain, verdict)
        self.affected = domain.busy_places()
        # The runs of the turn that is open, and the greatest weight that its tenant had during it.
        self.turn = (0, 0)
        # The tick at which each member of a group last went to the back of this cursor's order.
        self.sent_back: dict[str, int] = {}
        self._domain, self._older = domain, older
        self._cursor: Cursor | None = None
        self._lease = 0
        self._timers: list[tuple[int, str]] = []
        self._looked_at: list[tuple[int, set[str]]] = []

    def begin(self, call: Call) -> None:
        """Open and end waits as the call's first snapshot shows the domain."""
        claim, waits, budget = call.claim, self.waits, self._domain.policy.budget
        if claim.before != self._cursor:
            self.turn = (claim.before.turn_used, claim.before.turn_used + 1)
            self.give_up(Reason.MISSING)
        alarms = [c.position for batch in call.batches for c in batch.changes if isinstance(c, Alarm)]
        has_more_alarms = len(alarms) >= min(budget, _ALARMS_OF_A_POSITION)
        since = Counts(waits.turns, waits.runs, waits.finished_calls)
        waiting = {place: self.review(place, claim) for place in sorted(self._to_review(claim))}
        for place, scopes in waiting.items():
            position = self._domain[place].position
            for wait in waits.at(place):
                wait.budget = min(wait.budget, budget)
            if scopes and has_more_alarms and not (position in alarms or self._domain.is_awake(place, claim)):
                # A call of another cursor may have parked the place since its waits began.
                for wait in waits.at(place):
                    waits.end(wait.scope)
                self.affected.add(place)
                continue
            for scope in sorted(scope for scope in scopes if scope not in waits.by_scope):
                tick = self._domain.tick()
                waits.add(
                    Wait(
                        scope=scope,
                        place=place,
                        position=position,
                        since=since,
                        tick=tick,
                        budget=budget,
                        is_beyond_lap=position > (claim.before.lap_end or NEVER),
                        reason=Reason.BEGAN if self._cursor is None and place in self._older else None,
                        in_line=tick,
                    )
                )
        self._cursor = claim.after

    def review(self, place: str, claim: Claim) -> set[str]:
        """End the waits at a place that are over, and return the tenants that wait there."""
        waiting, next_at = self._domain.waiting(place, claim)
        for wait in self.waits.at(place):
            has_moved = self._domain[wait.scope].joined > wait.tick
            if wait.scope not in waiting or has_moved or wait.position != self._domain[place].position:
                self.waits.end(wait.scope)
        if next_at < NEVER:
            heappush(self._timers, (next_at, place))
        return waiting

    def give_up(self, reason: Reason) -> None:
        """End every wait without a pass."""
        for wait in list(self.waits.by_scope.values()):
            wait.reason = wait.reason or reason
            self.affected.add(wait.place)
            self.waits.end(wait.scope)

    def _to_review(self, claim: Claim) -> set[str]:
        places, self.affected = self.affected, set()
        if claim.lease != self._lease:
            self._lease = claim.lease
            places |= self._domain.busy_places()
        while self._timers and self._timers[0][0] <= claim.now:
            places.add(heappop(self._timers)[1])
        # A call reads the clock before it waits for the lock, so its time can be before the last call's.
        while self._looked_at and self._looked_at[-1][0] > claim.now:
            places |= self._looked_at.pop()[1]
        self._looked_at.append((claim.now, places))
        return places
