"""The model of a claim that serves limited queues: several walks of `model.Call`, one after the other."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from tests.spec.model import OUTCOMES, Call, Cursor, Domain, Inspection, Moment, Nudge, Outcome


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
        self.left, self.reserve = min(demand, OUTCOMES), reserve if domain.share == "slots" else 0
        self.on_reserve = self.left <= self.reserve
        self.outcomes: list[Outcome] = []
        self.inspections: list[Inspection] = []
        self.has_more = False

        sets = self.sets()
        for limited, own in sets:
            if self.left and not domain.paused:
                if limited is None:
                    self.walk(own, self.left, domain.share)
                else:
                    self.walk_limited(limited, own)
        self.disposition = "filled" if not self.left else "budget" if self.has_more else "exhausted"
        cursors = [domain.cursors.get(own, Cursor()) for _, own in sets]
        self.cursor = Cursor(sum(each.position for each in cursors), sum(each.laps for each in cursors))

    def sets(self) -> list[tuple[str | None, frozenset[str] | None]]:
        """Return each set of queues with its limited queue, if any; the set served longest ago is first."""
        limits = self.domain.queue_limits
        sets: list[Any] = [
            (name, frozenset(["", name] if self.on_reserve else [name]))
            for name in sorted(limits)
            if self.queues is None or name in self.queues
        ]
        if self.queues is None or set(self.queues) - limits.keys():
            sets.append((None, self.queues and frozenset(self.queues).difference(limits)))
        places = {key: place for place, key in enumerate(self.domain.queue_order)}
        return sorted(sets, key=lambda each: places.get((self.on_reserve, each[1]), -1))

    def walk_limited(self, queue: str, own: frozenset[str] | None) -> None:
        room, threads = self.shared_room(queue), self.left if self.on_reserve else self.left - self.reserve
        if not room or threads <= 0:
            self.has_more |= bool(room)
            return
        call = self.walk(own, min(room, threads), "slots" if self.on_reserve else "starts")
        if call.outcomes and (interval := self.domain.queue_limits[queue].interval):
            late = {row.id for row in self.domain.rows if row.is_late}
            starts = sum(not each.poison and each.id not in late for each in call.outcomes)
            self.domain.queue_buckets[queue] = self.shared_empty_at(queue) + starts * interval
        self.has_more |= call.disposition == "filled" and self.shared_room(queue) > 0

    def walk(self, own: frozenset[str] | None, demand: int, share: str) -> Call:
        # The copy has the same tenants, rows and cursors.
        call = replace(self.domain, share=share).claim(
            now=self.now,
            expired_before=self.expired_before,
            demand=demand,
            preference=self.preference,
            queues=own,
            reserve=self.reserve,
            nudges=self.nudges,
            alarms=self.alarms,
        )
        if call.outcomes and not self.outcomes:
            key = self.on_reserve, own
            self.domain.queue_order = [*(each for each in self.domain.queue_order if each != key), key]
        visits = len(self.inspections)
        self.outcomes += [each._replace(visit=each.visit + visits) for each in call.outcomes]
        self.inspections += [each._replace(visit=each.visit + visits) for each in call.inspections]
        self.nudges, self.alarms = call.nudges, ()
        self.left -= len(call.outcomes)
        self.has_more |= call.disposition == "budget" or any(each.poison for each in call.outcomes)
        return call
