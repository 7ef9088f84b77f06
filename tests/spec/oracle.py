"""Judges traces of claims by internals/fairness.md. Imports nothing of the package.

A trace is a list of calls, each with the whole domain before and after it. The oracle carries out each visit
on a copy of the domain and asks anew who waits. It is slow, and shares no shortcut with the certificate,
which sees no visits. Who waits and who is locked comes from the domain, never from what a visit says.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence, Set
from copy import copy
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, NamedTuple

from tests.spec.model import Cursor, Domain, Moment, Row


class Rule(StrEnum):
    CONTIGUOUS = "a call begins where the last one ended, and stores where its visits led"
    LAP = "a lap's end changes only at the wrap, or when no tenant is left waiting"
    SKIPPED = "the cursor passes no waiting tenant without a visit"
    IN_VAIN = "a visit starts the waiting tenant, unless it is locked or a member is ahead of it"
    TURN = "a turn is at most the weight, or eight rounds in a call that reaches every waiting tenant"
    LOAN = "nothing is lent while a tenant below its share waits, or from the reserve"
    BUDGET = "a call stays within its demand, its scan budget and 32 grants"
    EARLY_STOP = "while a tenant waits, a call ends only when it is filled or its budget is used"
    OWNER = "a visit starts due runs of its own tenant or group, in the call's queues"
    CAP = "no run starts above the cap of its tenant, group or queue"
    RATE = "no run is admitted without a token"
    PAUSE = "no run starts during a pause"
    EVIDENCE = "the stored runs, epochs and buckets are what the visits made them"
    BOUND = "no wait is longer than its bound"


class Refused(Exception):
    def __init__(self, rule: Rule, where: object) -> None:
        super().__init__(f"{rule} ({where})")
        self.rule = rule


class Visit(NamedTuple):
    """The tenant or parent whose position was inspected, and the ids of the runs that it was granted."""

    place: str
    runs: Sequence[int] = ()
    moves_cursor: bool = False


@dataclass(frozen=True, kw_only=True)
class Call:
    """`walk` has the positions with a nudge or a due alarm, and `asleep` those whose alarm must wait."""

    before: Domain
    after: Domain
    visits: Sequence[Visit]
    now: Any
    expired_before: Any
    demand: int
    queues: frozenset[str] | None = None
    reserve: int = 0
    walk: Set[int]
    asleep: Set[int] = frozenset()


class Counts(NamedTuple):
    turns: int
    runs: int
    calls: int


@dataclass
class Wait:
    """One wait. `weights` has the greatest weight of each place that had a turn in it."""

    scope: str
    place: str
    budget: int
    # M of the bound: the members that stood before it, when it began and after each lock miss.
    elders: int
    is_beyond_lap: bool
    # Its group and the turn at which it joined, after the last call. An edit of them begins a new wait.
    line: tuple[str | None, int] | None = None
    is_served: bool = False
    misses: int = 0
    visits: int = 0
    turns: int = 0
    runs: int = 0
    finished_calls: int = 0
    weights: Counter[str] = field(default_factory=Counter)
    walk: set[int] = field(default_factory=set)

    @property
    def seen(self) -> Counts:
        return Counts(self.turns, self.runs, self.finished_calls + 1)

    @property
    def bound(self) -> Counts:
        rounds = 1 + self.misses + self.elders + self.is_beyond_lap
        others, weights = len(self.weights), self.weights.total()
        idle = len(self.walk) + (self.place in self.weights) - others
        return Counts(rounds * others, 8 * rounds * weights, rounds * (weights + -(-idle // self.budget)))


def judge(trace: Iterable[Call]) -> list[Wait]:
    """Return every wait of a trace, those that are still open last. Raises `Refused`."""
    cursors: dict[frozenset[str] | None, _Rotation] = {}
    ended: list[Wait] = []
    for call in trace:
        _Replay(call, cursors.setdefault(call.queues, _Rotation(ended))).run()
    for rotation in cursors.values():
        rotation.end(set(rotation.waits))
    return ended


def _line(domain: Domain, scope: str) -> tuple[str | None, int]:
    return domain.tenants[scope].group, domain.tenants[scope].joined_turn


def _require(holds: object, rule: Rule, where: object) -> None:
    if not holds:
        raise Refused(rule, where)


@dataclass
class _Rotation:
    """What lasts from one call of a cursor to the next."""

    ended: list[Wait]
    waits: dict[str, Wait] = field(default_factory=dict)
    cursor: Cursor | None = None
    turn_runs: int = 0
    turn_weight: int = 0

    def end(self, scopes: Set[str], *, is_served: bool = False) -> None:
        for scope in sorted(scopes & self.waits.keys()):
            wait = self.waits.pop(scope)
            wait.is_served = is_served
            _require(all(map(int.__le__, wait.seen, wait.bound)), Rule.BOUND, wait)
            self.ended.append(wait)


class _Replay(Moment):
    """One call, carried out on a copy of the domain."""

    def __init__(self, call: Call, rotation: _Rotation) -> None:
        tenants = {scope: copy(tenant) for scope, tenant in call.before.tenants.items()}
        domain = replace(call.before, tenants=tenants, rows=[copy(row) for row in call.before.rows])
        super().__init__(domain, call.now, call.expired_before)
        self.call, self.rotation, self.waits = call, rotation, rotation.waits
        self.first = domain.cursors.get(call.queues, Cursor())
        self.next_lap_end = max((tenant.position for tenant in tenants.values()), default=0) + 32
        self.laps, self.at = self.first.laps, self.first.position
        self.lap_end = self.first.lap_end or self.next_lap_end
        self.is_turn_open = self.first.turn_used > 0
        self.left = min(call.demand, 256)
        self.grants = self.turns = 0
        self.has_rounds = False
        self.visited: set[str] = set()

    def run(self) -> None:
        call, rotation = self.call, self.rotation
        if rotation.cursor is None:
            rotation.turn_runs, rotation.turn_weight = self.first.turn_used, self.first.turn_used + 1
        _require(rotation.cursor in (None, self.first), Rule.CONTIGUOUS, self.first)
        self.begin_waits()
        for visit in call.visits:
            _require(len(visit.runs) <= self.left > 0 and self.grants < 32, Rule.BUDGET, visit)
            if self.is_loan(visit):
                self.lend(visit)
            else:
                self.take_turn(visit)
            self.start(visit)
            self.end_waits()
        self.check_end()
        self.check_evidence()
        for wait in self.waits.values():
            wait.finished_calls += 1
            wait.line = _line(call.after, wait.scope)

    # Who waits

    def position(self, place: str) -> int:
        return self.domain.tenants[place].position

    def serves(self, row: Row) -> bool:
        return self.call.queues is None or row.queue in self.call.queues

    def running(self, place: str) -> int:
        if self.domain.share != "slots":
            return 0
        members = self.domain.members(place)
        claims = (row for row in self.domain.rows if row.claimed_at is not None and row.scope in members)
        return sum(self.is_live(row) and self.serves(row) for row in claims)

    def is_borrower(self, place: str) -> bool:
        return self.running(place) >= self.domain.tenants[place].weight

    def waiting(self) -> dict[str, str]:
        """Return the tenants that could start a run in their turn, each with its place."""
        scopes = set() if self.domain.paused else {row.scope for row in self.startable() if self.serves(row)}
        places = {scope: self.domain.turn_of(scope) for scope in sorted(scopes)}
        return {scope: place for scope, place in places.items() if not self.is_borrower(place)}

    def is_locked(self, scope: str) -> bool:
        tenants = self.domain.tenants
        rows = (row for row in self.startable([scope]) if self.serves(row))
        return (
            tenants[scope].locked or tenants[self.domain.turn_of(scope)].locked or any(r.locked for r in rows)
        )

    def begin_waits(self) -> None:
        self.rotation.end(
            {
                scope
                for scope, wait in self.waits.items()
                if wait.line != _line(self.domain, scope) or self.position(wait.place) in self.call.asleep
            }
        )
        for scope, place in self.end_waits().items():
            if scope not in self.waits and self.position(place) not in self.call.asleep:
                line = self.domain.rotation(place, self.call.queues)
                is_beyond_lap = self.position(place) > self.lap_end
                self.waits[scope] = Wait(scope, place, self.domain.budget, line.index(scope), is_beyond_lap)
        for wait in self.waits.values():
            wait.budget = min(wait.budget, self.domain.budget)
            wait.walk |= self.call.walk | {self.position(wait.place)}

    def end_waits(self) -> dict[str, str]:
        waiting = self.waiting()
        self.rotation.end({scope for scope, wait in self.waits.items() if waiting.get(scope) != wait.place})
        return waiting

    def unvisited(self) -> set[str]:
        return {wait.place for wait in self.waits.values()} - self.visited

    # Visits

    def is_loan(self, visit: Visit) -> bool:
        # The former position of a member starts nothing. Its group's turn can make it look like a borrower.
        if self.domain.turn_of(visit.place) != visit.place and visit.moves_cursor:
            return False
        return self.is_borrower(visit.place) and not self.domain.tenants[visit.place].locked

    def take_turn(self, visit: Visit) -> None:
        self.turns += 1
        _require(self.turns <= self.domain.budget, Rule.BUDGET, visit)
        is_continued = self.advance(self.position(visit.place))
        self.visited.add(visit.place)
        self.check_size(visit, is_continued=is_continued)

        started = {row.scope for row in self.domain.rows if row.id in visit.runs}
        self.rotation.end(started, is_served=True)
        for wait in self.waits.values():
            wait.walk.add(self.position(visit.place))
            if wait.place == visit.place:
                if self.is_locked(wait.scope):
                    wait.misses += 1
                    wait.elders += len(self.domain.members(wait.place)) - 1
                wait.visits += 1
                _require(wait.visits <= wait.misses + wait.elders, Rule.IN_VAIN, wait)
            if visit.runs:
                wait.turns += not is_continued or not wait.finished_calls
                wait.runs += len(visit.runs)
                wait.weights |= {visit.place: self.domain.tenants[visit.place].weight}

    def advance(self, position: int) -> bool:
        """Move the cursor to a position, and return whether that continues the open turn."""
        after = self.at - self.is_turn_open
        is_continued = self.is_turn_open and position == self.at <= self.lap_end
        if after < position <= self.lap_end:
            passed = set(range(after + 1, position))
        else:
            passed = {*range(after + 1, self.lap_end + 1), *range(1, position)}
            self.laps, self.lap_end = self.laps + 1, self.next_lap_end
        skipped = [wait for wait in self.waits.values() if self.position(wait.place) in passed]
        _require(not skipped, Rule.SKIPPED, skipped)
        self.at, self.is_turn_open = position, False
        return is_continued

    def check_size(self, visit: Visit, *, is_continued: bool) -> None:
        rotation, runs, weight = self.rotation, len(visit.runs), self.domain.tenants[visit.place].weight
        rotation.turn_runs = runs + is_continued * rotation.turn_runs
        rotation.turn_weight = max(weight, is_continued * rotation.turn_weight)
        if self.domain.share == "slots":
            _require(not runs or runs + self.running(visit.place) <= weight, Rule.TURN, visit)
        if rotation.turn_runs > rotation.turn_weight:
            self.has_rounds = True
            _require(not is_continued and (runs <= 8 * weight or not self.unvisited()), Rule.TURN, visit)

    def lend(self, visit: Visit) -> None:
        below_share = [
            scope
            for scope, place in self.waiting().items()
            if not any(map(self.is_locked, self.domain.members(place)))
        ]
        _require(not below_share and len(visit.runs) <= self.left - self.call.reserve, Rule.LOAN, visit)

    def start(self, visit: Visit) -> None:
        domain = self.domain
        rows = {row.id: row for row in domain.rows}
        for row in map(rows.get, visit.runs):
            is_own = row and domain.turn_of(row.scope) == visit.place
            _require(is_own and self.is_due(row) and self.serves(row), Rule.OWNER, visit)
            limit = "paused" if domain.paused else self.limit(row)
            if limit:
                raise Refused({"paused": Rule.PAUSE, "rate_limited": Rule.RATE}.get(limit, Rule.CAP), row)
            is_poison = row.attempts >= domain.max_attempts
            if not (row.admitted or is_poison):
                self.spend(row.scope)
                self.spend_in_queue(row.scope, row.queue)
            row.wake_at, row.claimed_at, row.admitted = None, None if is_poison else self.now, not is_poison
        for scope in {rows[run].scope for run in visit.runs}:
            domain.tenants[scope].epoch += 1
        self.left -= len(visit.runs)
        self.grants += bool(visit.runs)

    def spend(self, scope: str) -> None:
        tenants, parent = self.domain.tenants, self.domain.turn_of(scope)
        intervals = {parent: tenants[parent].interval, scope: tenants[scope].interval or self.domain.interval}
        for name, interval in intervals.items():
            if interval:
                tenants[name].empty_at = self.empty_at(tenants[name], interval) + interval

    # The end of the call

    def check_end(self) -> None:
        stored = self.rotation.cursor = self.call.after.cursors.get(self.call.queues, Cursor())
        _require((stored.laps, stored.position) == (self.laps, self.at), Rule.CONTIGUOUS, stored)
        left = self.unvisited()
        is_used_up = not self.left or self.grants == 32 or self.turns == self.domain.budget
        _require(is_used_up or not left, Rule.EARLY_STOP, left)
        _require(stored.lap_end == self.lap_end or (stored.lap_end is None and not left), Rule.LAP, stored)
        _require(not (self.has_rounds and left), Rule.TURN, left)

    def check_evidence(self) -> None:
        def facts(domain: Domain) -> dict[object, object]:
            runs = {row.id: (row.wake_at, row.claimed_at, row.admitted) for row in domain.rows}
            return runs | {
                scope: (tenant.epoch, interval and self.empty_at(tenant, interval))
                for scope, tenant in domain.tenants.items()
                for interval in [tenant.interval or domain.interval]
            }

        difference = facts(self.domain).items() ^ facts(self.call.after).items()
        _require(not difference, Rule.EVIDENCE, difference)
