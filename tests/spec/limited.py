"""The model of a claim that serves limited queues: several walks of `model.Call`, one after the other."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection
from dataclasses import replace
from datetime import timedelta
from fractions import Fraction
from typing import Any

from tests.spec.model import GRANTS, OUTCOMES, Call, Cursor, Domain, Inspection, Moment, Nudge, Outcome

# The name of the set of all queues without a limit.
OTHERS = ""
LOAN_ROUNDS = 8
NAMED = 64


class LimitedCall(Moment):
    """Takes the arguments of `Call`, and has its results. `alarms` must be all that are due."""

    def __init__(
        self,
        domain: Domain,
        *,
        now: Any,
        expired_before: Any,
        demand: int,
        preference: str | None,
        queues: Collection[str] | None,
        reserve: int,
        nudges: list[Nudge],
        alarms: Collection[Nudge],
    ) -> None:
        super().__init__(domain, now, expired_before)
        self.queues, self.preference, self.nudges, self.alarms = queues, preference, nudges, alarms
        self.may_lend = domain.share == "slots" and not domain.paused
        self.left, self.kept = min(demand, OUTCOMES), reserve if self.may_lend else 0
        self.outcomes: list[Outcome] = []
        self.inspections: list[Inspection] = []
        self.has_more = False
        # The sets and tenants that had nothing to borrow for.
        self.spent: set[tuple[str, str]] = set()

        if not domain.paused:
            self.take_turns()
            self.lend()
        self.disposition = "filled" if not self.left else "budget" if self.has_more else "exhausted"
        keys = {*map(self.key, self.sets()), *(frozenset([name]) for name in self.sets() if name)}
        cursors = [domain.cursors.get(key, Cursor()) for key in keys]
        self.cursor = Cursor(sum(each.position for each in cursors), sum(each.laps for each in cursors))

    @property
    def lendable(self) -> int:
        return self.left - self.kept

    # Sets

    def set_of(self, queue: str) -> str | None:
        """Return the set of a queue, or None if the call does not serve it."""
        if self.queues is not None and queue not in self.queues:
            return None
        return queue if queue in self.domain.queue_limits else OTHERS

    def sets(self) -> list[str]:
        """Return the names of the call's sets. The one served longest ago is first."""
        names = set(map(self.set_of, self.queues or [*self.domain.queue_limits, OTHERS]))
        places = {key: place for place, key in enumerate(self.domain.queue_order)}
        return sorted(names, key=lambda name: (places.get(self.key(name), -1), not name, name))

    def key(self, name: str) -> frozenset[str] | None:
        """Return the queues of a set's turns and loans, with those in which live claims count."""
        if self.queues is None and name == OTHERS:
            return None
        own = [queue for queue in self.queues or [name] if self.set_of(queue) == name]
        counted = [f"\t{queue}" for queue in self.queues] if self.queues else [""]
        return frozenset(own + counted if self.domain.share == "slots" else own)

    def is_scarce(self, name: str) -> bool:
        if self.shared_room(name) > self.lendable:
            return False
        limit, empty_at = self.domain.queue_limits[name], self.domain.queue_buckets.get(name)
        uses_all = limit.interval and (
            not empty_at or self.now - empty_at < (limit.burst + 1) * limit.interval
        )
        return bool(uses_all) or self.is_cut_by_cap(name)

    def is_cut_by_cap(self, name: str) -> bool:
        live = sum(each.queue == name for each in self.executing())
        return self.shared_room(name) + live == self.domain.queue_limits[name].cap

    # Tenants

    def running(self, scope: str) -> Counter[str]:
        """Return the live claims of a tenant or group by set."""
        members = self.domain.members(scope) if self.domain.turn_of(scope) == scope else []
        sets = (self.set_of(each.queue) for each in self.executing() if each.scope in members)
        return Counter(name for name in sets if name is not None)

    def waiting(self, name: str) -> list[str]:
        awake = {each.position for each in self.nudges if not each.queue or self.set_of(each.queue) == name}
        return [scope for scope, tenant in self.domain.tenants.items() if tenant.position in awake]

    def borrowers(self, name: str) -> list[str]:
        tenants = self.domain.tenants
        return [scope for scope in self.waiting(name) if self.running(scope).total() >= tenants[scope].weight]

    def name_nudges(self) -> None:
        call = Call(
            self.domain, now=self.now, expired_before=self.expired_before, demand=1, nudges=self.nudges
        )
        positions = sorted({each.position for each in self.nudges if not each.queue})[:NAMED]
        call.park(positions, self.alarms)
        self.nudges, self.alarms = (
            call.nudges,
            [each for each in self.alarms if each.position not in positions],
        )

    def rivals(self, name: str) -> dict[str, bool]:
        """Return the tenants that wait only for a thread, and whether they run nothing in that set."""
        found: dict[str, bool] = {}
        for other in self.sets():
            if other != name and self.shared_room(other) and not self.is_scarce(other):
                for scope in self.waiting(other):
                    found[scope] = found.get(scope, False) or not self.running(scope)[other]
        idle = [scope for scope in found if not self.running(scope)]
        idle.sort(key=lambda scope: self.domain.tenants[scope].position)
        left_out = idle[self.lendable :] + ([] if self.is_cut_by_cap(name) else self.waiting(name))
        return {scope: found[scope] for scope in found if scope not in left_out}

    def is_passed(self, scope: str, name: str) -> bool:
        """Return whether the rivals need all lendable threads to reach the load of this borrower."""
        own, tenants, needed = self.running(scope), self.domain.tenants, 0
        uncounted = min(own[OTHERS], 1) if self.is_cut_by_cap(name) else own[OTHERS]
        load = Fraction(own.total() - uncounted, tenants[scope].weight)
        for rival, wins_ties in self.rivals(name).items():
            weight = tenants[rival].weight
            due = math.floor(load * weight) + 1 if wins_ties else math.ceil(load * weight)
            needed += max(0, max(due, weight) - self.running(rival).total())
        return needed >= self.lendable

    # Walks

    def take_turns(self) -> None:
        for name, is_scarce in [(name, self.may_lend and self.is_scarce(name)) for name in self.sets()]:
            if is_scarce and self.lendable > 0 and self.shared_room(name):
                self.name_nudges()
                passed = [scope for scope in self.borrowers(name) if self.is_passed(scope, name)]
                self.walk("limit", name, 1 if self.rivals(name) else self.lendable, passed)
            if self.left and self.shared_room(name):
                call = self.walk("turns", name, self.left)
                self.has_more |= call.disposition == "filled" and self.shared_room(name) > 0

    def lend(self) -> None:
        for number in range(1, LOAN_ROUNDS + 1):
            if not self.may_lend or self.lendable <= 0:
                return
            self.has_more |= number == LOAN_ROUNDS
            if number == 1:
                self.name_nudges()
                for name in self.sets():
                    self.kept += self.needs_a_thread_for_its_token(name)
            if not (loans := self.divide_loans()):
                return
            for name in self.sets():
                if takers := [scope for own, scope in loans if own == name]:
                    call = self.walk("loans", name, len(takers), set(self.borrowers(name)) - set(takers))
                    self.spent |= {(name, scope) for scope in takers if call.disposition == "exhausted"}

    def needs_a_thread_for_its_token(self, name: str) -> bool:
        soon = Moment(self.domain, self.now + timedelta(minutes=1), self.expired_before)
        return (
            self.shared_room(name) == 0 < soon.shared_room(name)
            and name not in self.domain.paused_queues
            and len(self.waiting(name)) > 1
            and not all(self.is_passed(scope, name) for scope in self.borrowers(name))
        )

    def divide_loans(self) -> list[tuple[str, str]]:
        """Return the set and the tenant of each loan."""
        waiting = [
            (name, scope) for name in self.sets() if self.shared_room(name) for scope in self.borrowers(name)
        ]
        chosen: dict[str, str] = {}
        for name, scope in sorted(waiting, key=lambda each: self.running(each[1])[each[0]]):
            # A locked partition is not read.
            if (name, scope) not in self.spent and not self.domain.tenants[scope].locked:
                chosen.setdefault(scope, name)
        running = {scope: self.running(scope).total() for scope in chosen}
        return [(chosen[scope], scope) for scope in self.domain.order_of_loans(running, self.lendable)]

    def walk(self, serves: str, name: str, most: int, passed: Collection[str] = ()) -> Call:
        domain, demand = self.domain, min(most, self.shared_room(name))
        # The copy has the same tenants, rows and cursors.
        call = replace(domain, share="starts" if serves == "limit" else domain.share).claim(
            now=self.now,
            expired_before=self.expired_before,
            demand=demand,
            preference=self.preference,
            queues=[name] if serves == "limit" else self.key(name),
            reserve=0 if serves == "loans" else demand,
            nudges=self.nudges,
            alarms=self.alarms,
            passed=[domain.tenants[scope].position for scope in passed],
        )
        if call.outcomes and not self.outcomes:
            domain.queue_order = [
                *(key for key in domain.queue_order if key != self.key(name)),
                self.key(name),
            ]
        if call.outcomes and name and (interval := domain.queue_limits[name].interval):
            late = {row.id for row in domain.rows if row.is_late}
            starts = sum(not each.poison and each.id not in late for each in call.outcomes)
            domain.queue_buckets[name] = self.shared_empty_at(name) + starts * interval
        visits = len(self.inspections)
        self.outcomes += [each._replace(visit=each.visit + visits) for each in call.outcomes]
        self.inspections += [each._replace(visit=each.visit + visits) for each in call.inspections]
        self.nudges, self.alarms = call.nudges, ()
        self.left -= len(call.outcomes)
        self.has_more |= call.disposition == "budget" or any(each.poison for each in call.outcomes)
        if call.disposition == "budget":
            self.may_lend &= serves != "loans" and len(call.inspections) < min(GRANTS, domain.budget)
        return call
