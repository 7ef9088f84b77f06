"""The open waits at one cursor, and their judgement against the bound when they end."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator
from dataclasses import dataclass

from tenantfair.certify.bound import Counts, bound
from tenantfair.certify.counting import Recent
from tenantfair.certify.domain import Domain
from tenantfair.certify.verdict import Reason, Rule, Verdict, Window


@dataclass(slots=True, kw_only=True)
class Wait:
    """A wait that has not ended. With a `reason` it can still break the bound, but it cannot pass."""

    scope: str
    place: str
    position: int
    # The cursor's totals and the domain's tick when it began.
    since: Counts
    tick: int
    budget: int
    is_beyond_lap: bool
    reason: Reason | None
    # Members of its group that went to the back after this tick are behind it.
    in_line: int
    elders: int = 0
    shares_turn: bool = False
    misses: int = 0
    unexplained_misses: int = 0


class Waits:
    """Counts what one cursor's calls give out. A wait's share of that is a difference of totals."""

    def __init__(self, domain: Domain, verdict: Verdict) -> None:
        self.turns = self.runs = self.finished_calls = 0
        self.by_scope: dict[str, Wait] = {}
        self._domain, self._verdict = domain, verdict
        self._by_place: dict[str, dict[str, Wait]] = {}
        self._ring: list[tuple[int, str]] = []
        # Entry i has the places that had a turn at a weight above i, so their counts add up to the weights.
        self._served = [Recent()]

    def at(self, place: str) -> list[Wait]:
        return list(self._by_place.get(place, {}).values())

    def places(self) -> Iterator[str]:
        return iter(self._by_place)

    def between(self, after: int, until: int) -> list[str]:
        """Return the places with a wait at the positions in (after, until]."""
        first, last = (bisect_left(self._ring, (position + 1,)) for position in (after, until))
        return [place for _, place in self._ring[first:last]]

    def add(self, wait: Wait) -> None:
        if wait.place not in self._by_place:
            insort(self._ring, (wait.position, wait.place))
        self._by_place.setdefault(wait.place, {})[wait.scope] = self.by_scope[wait.scope] = wait

    def count(self, place: str, weight: int, runs: int, *, is_new_turn: bool) -> None:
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
            served.see(place, tick)

    def end(self, scope: str) -> None:
        """End a tenant's wait, if it has one, with the call that is under way or comes next."""
        wait = self.by_scope.pop(scope, None)
        if wait is None:
            return
        del self._by_place[wait.place][scope]
        if not self._by_place[wait.place]:
            del self._by_place[wait.place]
            del self._ring[bisect_left(self._ring, (wait.position, wait.place))]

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
            rounds=1 + wait.misses + wait.elders + wait.is_beyond_lap,
            cohort=cohort,
            weights=sum(served.after(wait.tick) for served in self._served),
            ring=ring,
            budget=wait.budget,
        )
        return Window(wait.scope, cohort, ring, wait.misses, wait.budget, seen, limit)
