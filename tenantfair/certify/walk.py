"""Follows the cursor through one call, and checks its turns against the open waits.

The journal has the cursor before and after the call, and the grants in their order. Each grant is put at the
first point of the walk that fits. Every waiting tenant that the cursor passes on the way was missed.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Sequence, Set
from typing import NamedTuple

from tenantfair.certify.bound import GRANTS, LAP_MARGIN, OUTCOMES, QUANTUM
from tenantfair.certify.calls import Batch, Call
from tenantfair.certify.domain import Domain
from tenantfair.certify.record import NEVER, Grant, Nudges, Options
from tenantfair.certify.rotation import Rotation
from tenantfair.certify.verdict import Reason, Rule, Verdict


class Interference(NamedTuple):
    """The places that other transactions wrote to during a call.

    `written` are all whose writes were committed meanwhile. In `changed`, such a write was to the options or
    to a run that could start. In `locked`, a write of that kind was committed later.
    """

    written: Set[str]
    changed: Set[str]
    locked: Set[str]


class Walk:
    """Takes the batches of a call in order. A tenant may be missed `failures` times without a known lock."""

    def __init__(
        self,
        call: Call,
        rotation: Rotation,
        domain: Domain,
        verdict: Verdict,
        others: Interference,
        failures: int,
    ) -> None:
        self._call, self._claim, self._rotation, self._waits = call, call.claim, rotation, rotation.waits
        self._domain, self._verdict, self._others, self._failures = domain, verdict, others, failures
        before = call.claim.before
        self._at = (before.laps, before.position - (before.turn_used > 0))
        self._grants = self._runs = 0
        self._served: set[str] = set()
        self._visited: set[str] = set()
        self._has_rounds = False
        # For each group, the members that went to the back in visits without a grant.
        self._in_vain: defaultdict[str, deque[set[str]]] = defaultdict(deque)

    def take(self, batch: Batch) -> None:
        """Follow a batch before its changes are applied."""
        domain = self._domain
        grants: defaultdict[str, list[Grant]] = defaultdict(list)
        for grant in batch.grants:
            grants[domain[grant.scope].place].append(grant)
        moved: defaultdict[str, set[str]] = defaultdict(set)
        for change in batch.changes:
            if isinstance(change, Options) and change.turns != domain[change.scope].options.turns:
                moved[domain[change.scope].place].add(change.scope)
        for place in moved.keys() - grants.keys():
            self._in_vain[place].append(moved[place])
        self._grants += len(grants)
        self._runs += sum(grant.runs for grant in batch.grants)
        if batch.is_loan:
            self._lend(batch)
        else:
            for place, own in grants.items():
                self._turn(place, own, moved[place])

    def finish(self) -> None:
        """Follow the cursor to its end, and check that the call had a reason to stop there."""
        claim, before, after = self._claim, self._claim.before, self._claim.after
        broken = self._verdict.broken
        self._pass_to(after.laps, after.position)
        for visits in self._in_vain.values():
            self._send_back(set().union(*visits))
        if self._at > (after.laps, after.position):
            broken(Rule.WALK, f"a grant at {self._at}, but the cursor went from {before[:2]} to {after[:2]}")
        limit = before.lap_end if after.laps == before.laps else None
        if (after.lap_end or 0) > (limit or self._domain.highest + LAP_MARGIN):
            broken(Rule.WALK, f"the lap's end was moved to {after.lap_end}")
        demand = min(claim.demand, OUTCOMES)
        if self._grants > GRANTS or self._runs > demand:
            broken(Rule.BUDGET, f"{self._grants} grants and {self._runs} runs at a demand of {demand}")

        if (left := self._unvisited()) is not None:
            # A visit without a grant parks its tenant, so this is no less than the number of visits.
            changes = (change for batch in self._call.batches for change in batch.changes)
            visits_made = self._grants + sum(isinstance(each, Nudges) and each.n < 0 for each in changes)
            if self._runs < demand and self._grants < GRANTS and visits_made < self._domain.policy.budget:
                broken(Rule.STOPPED, f"{self._runs} of {demand} runs, and a tenant was not visited", left)
            elif after.lap_end is None:
                broken(Rule.WALK, "the lap's end was dropped while a tenant waited", left)
            elif self._has_rounds:
                broken(Rule.QUANTUM, "several rounds were served, and a tenant was not visited", left)
        self._waits.finished_calls += 1

    def _turn(self, place: str, grants: Sequence[Grant], moved: Set[str]) -> None:
        before, position = self._claim.before, self._domain[place].position
        is_new = (
            not before.turn_used or self._at != (before.laps, position - 1) or position != before.position
        )
        lap = self._at[0]
        lap += not self._at[1] < position <= self._lap_end(lap)
        self._pass_to(lap, position - 1)
        self._at = (lap, position)

        runs = sum(grant.runs for grant in grants)
        weight = self._domain[place].options.weight
        used, greatest = (0, weight) if is_new else self._rotation.turn
        self._rotation.turn = (used + runs, max(greatest, weight))
        self._check_size(place, runs, *self._rotation.turn)
        for grant in grants:
            self._waits.end(grant.scope)
        self._visit(place, moved)
        self._served.add(place)
        for wait in self._waits.at(place):
            wait.shares_turn = True
        self._waits.count(place, weight, runs, is_new_turn=is_new)

    def _check_size(self, place: str, runs: int, in_turn: int, weight: int) -> None:
        if self._domain.policy.share == "slots":
            running = sum(n for _, n in self._domain.live_claims(place, self._claim))
            is_too_large = max(in_turn, runs + (0 if place in self._others.changed else running)) > weight
        else:
            self._has_rounds |= in_turn > weight
            is_too_large = (in_turn > weight and in_turn > runs) or (
                runs > QUANTUM * weight and self._unvisited(besides=place) is not None
            )
        if is_too_large:
            self._verdict.broken(Rule.QUANTUM, f"{in_turn} runs in a turn at weight {weight}", place)

    def _lend(self, batch: Batch) -> None:
        self._pass_to(self._claim.after.laps, self._claim.after.position)
        left = self._unvisited()
        if left is None and not self._failures:
            certain = self._served - self._others.written - self._others.locked
            left = next((p for p in sorted(certain) if self._domain.waiting(p, self._claim)[0]), None)
        if left is not None or self._domain.policy.share != "slots":
            self._verdict.broken(Rule.LOAN, f"{sum(grant.runs for grant in batch.grants)} runs lent", left)
        self._send_back(grant.scope for grant in batch.grants)

    def _unvisited(self, besides: str | None = None) -> str | None:
        """Return a place that has surely waited all through the call so far without a visit."""
        excused = (self._visited, self._others.changed, {besides})
        return next((p for p in self._waits.places() if not any(p in each for each in excused)), None)

    def _lap_end(self, lap: int) -> int:
        return (lap == self._claim.before.laps and self._claim.before.lap_end) or NEVER

    def _pass_to(self, last_lap: int, position: int) -> None:
        """Move on to a point, which is included, with no grant on the way."""
        while self._at < (last_lap, position):
            lap, after = self._at
            for place in self._waits.between(after, position if lap == last_lap else self._lap_end(lap)):
                self._visit(place, self._in_vain[place].popleft() if self._in_vain[place] else set())
            self._at = (lap, position) if lap == last_lap else (lap + 1, 0)

    def _visit(self, place: str, moved: Set[str]) -> None:
        """Account for a visit to those who still wait after it. `moved` went to the back of the group."""
        self._visited.add(place)
        missed = []
        for wait in self._waits.at(place):
            elders = sum(self._in_line(scope) < wait.in_line for scope in moved - {wait.scope})
            wait.elders += elders
            if wait.scope in moved or not elders:
                missed.append(wait)
        self._send_back(moved)
        others = self._others
        for wait in missed:
            if place in others.changed or (place in self._served and place in others.written):
                # The tenant may have had nothing to start. If it still has, a new wait begins.
                self._waits.end(wait.scope)
                continue
            wait.misses += 1
            wait.in_line = self._domain.tick()
            wait.unexplained_misses += place not in others.locked
            if wait.unexplained_misses > self._failures and wait.reason is not Reason.VIOLATED:
                wait.reason = Reason.VIOLATED
                detail = f"passed {wait.unexplained_misses} times in a row, at most {self._failures}"
                self._verdict.broken(Rule.FAILURES, detail, wait.scope)

    def _in_line(self, scope: str) -> int:
        """Return the tick at which a member took its place in this cursor's order."""
        return max(self._domain[scope].joined, self._rotation.sent_back.get(scope, 0))

    def _send_back(self, scopes: Iterable[str]) -> None:
        for scope in scopes:
            self._rotation.sent_back[scope] = self._domain.tick()
