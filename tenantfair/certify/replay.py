"""Replays a recording call by call, and checks each call's turns against the open waits.

The claims of a domain follow one another, and each records two snapshots. The first decides which waits begin
and end. Limits are checked in the last, when the call holds the locks of all its grants.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Sequence, Set
from itertools import chain
from typing import NamedTuple

from tenantfair.certify.domain import Domain, check_limits, check_queue_limits
from tenantfair.certify.record import (
    NEVER,
    Batch,
    Call,
    Change,
    Claim,
    Grant,
    Grants,
    Nudges,
    Options,
    Record,
    Runs,
    split_calls,
)
from tenantfair.certify.verdict import GRANTS, LAP_MARGIN, OUTCOMES, QUANTUM, Reason, Rule, Verdict, Violation
from tenantfair.certify.waits import Rotation


def replay(record: Record, *, failures: int = 0) -> Verdict:
    """Judge every wait and call of a recording. A tenant may be missed `failures` times in a row."""
    judge = _Judge(record.opening, failures)
    calls, rest = split_calls(record.rows)
    for call in calls:
        if call.claim.first.precedes(record.snapshot):
            # The call was under way when the recording began, so what it saw is not known.
            judge.apply(chain(call.earlier, call.during, *(batch.changes for batch in call.batches)))
        else:
            judge.take(call)
    judge.apply(rest)
    for rotation in judge.rotations.values():
        rotation.give_up(Reason.OPEN)
    return judge.verdict


class _Judge:
    """Keeps the domain, a rotation for each set of queues, and the verdict during a replay."""

    def __init__(self, opening: Iterable[Change], failures: int) -> None:
        self.verdict = Verdict()
        self.rotations: dict[frozenset[str] | None, Rotation] = {}
        self._domain = Domain()
        self._failures = failures
        self.apply(opening)
        self._busy_at_start = self._domain.busy_roots()

    def apply(self, changes: Iterable[Change]) -> set[str]:
        """Apply changes and return the roots that they affect."""
        roots: set[str] = set()
        for change in changes:
            roots |= self._domain.apply(change)
            # A call's grants are in its batches, so these were made outside any call.
            for grant in change.grants if isinstance(change, Grants) else ():
                detail = f"{grant.runs} runs leased without it"
                self.verdict.violations.append(Violation(Rule.CURSOR, grant.scope, None, detail))
        for rotation in self.rotations.values():
            rotation.affected |= roots
        return roots

    def take(self, call: Call) -> None:
        claim = call.claim
        self.verdict.calls += 1
        self.apply(call.earlier)
        if claim.queues not in self.rotations:
            self.rotations[claim.queues] = Rotation(self._domain, self.verdict, self._busy_at_start)
        rotation = self.rotations[claim.queues]
        rotation.begin(call)

        changed, locked = self._contested(call.during, claim), self._contested(call.uncommitted, claim)
        others = Interference(self.apply(call.during), changed, locked)
        walk = Walk(call, rotation, self._domain, self.verdict, others, self._failures)
        edited = {change.scope for change in call.during if isinstance(change, Options)}
        for batch in call.batches:
            walk.take(batch)
            for root in sorted(self._grant(batch, claim, edited)):
                if rotation.waits.at(root):
                    rotation.review(root, claim)
        walk.finish()

    def _grant(self, batch: Batch, claim: Claim, edited: set[str]) -> set[str]:
        """Apply a batch, check its limits, and return the roots that it affects."""
        domain = self._domain
        scopes = {scope for grant in batch.grants for scope in (grant.scope, domain[grant.scope].root)}
        before = {scope: domain[scope].options for scope in scopes}
        roots = self.apply(batch.changes)
        check_limits(batch.grants, claim, before, edited, domain, self.verdict)
        check_queue_limits(batch.grants, claim, domain, self.verdict)
        return roots

    def _contested(self, changes: Iterable[Change], claim: Claim) -> set[str]:
        """Return the roots whose options, or runs that could start, are among the changes."""
        roots = set()
        for change in changes:
            if isinstance(change, Options):
                roots |= {self._domain[change.scope].root, change.scope}
                roots |= set() if change.group is None else {change.group}
            elif isinstance(change, Runs) and change.n < 0:
                latest = claim.cutoff - 1 if change.state == "claimed" else claim.now
                if change.at <= latest:
                    roots.add(self._domain[change.scope].root)
        return roots


class Interference(NamedTuple):
    """The roots that other transactions wrote to during a call.

    `written` has those with any write that committed during the call. `changed` has those where that write
    was to the options or to a run that could start. `locked` has those where such a write committed later.
    """

    written: Set[str]
    changed: Set[str]
    locked: Set[str]


class Walk:
    """Follows the cursor through the batches of one call.

    The journal has the cursor before and after the call, and the grants in their order. Each grant is put at
    the first point of the walk that fits. A waiting tenant that the cursor passes on the way was missed. That
    is allowed `failures` times without a known lock.
    """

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
        self._empty_visits: defaultdict[str, deque[set[str]]] = defaultdict(deque)

    def take(self, batch: Batch) -> None:
        """Follow a batch before its changes are applied."""
        domain = self._domain
        grants: defaultdict[str, list[Grant]] = defaultdict(list)
        for grant in batch.grants:
            grants[domain[grant.scope].root].append(grant)
        moved: defaultdict[str, set[str]] = defaultdict(set)
        for change in batch.changes:
            if isinstance(change, Options) and change.turns != domain[change.scope].options.turns:
                moved[domain[change.scope].root].add(change.scope)
        for root in moved.keys() - grants.keys():
            self._empty_visits[root].append(moved[root])
        self._grants += len(grants)
        self._runs += sum(grant.runs for grant in batch.grants)
        if batch.is_loan:
            self._lend(batch)
        else:
            for root, own in grants.items():
                self._turn(root, own, moved[root])

    def finish(self) -> None:
        """Follow the cursor to its end, and check that the call had a reason to stop there."""
        claim, before, after = self._claim, self._claim.before, self._claim.after
        broken = self._verdict.broken
        self._pass_to(after.laps, after.position)
        for visits in self._empty_visits.values():
            self._send_back(set().union(*visits))
        if self._at > (after.laps, after.position):
            broken(Rule.WALK, f"a grant at {self._at}, but the cursor went from {before[:2]} to {after[:2]}")
        limit = before.lap_end if after.laps == before.laps else None
        if (after.lap_end or 0) > (limit or self._domain.highest_position + LAP_MARGIN):
            broken(Rule.WALK, f"the lap's end was moved to {after.lap_end}")
        demand = min(claim.demand, OUTCOMES)
        if self._grants > GRANTS or self._runs > demand:
            broken(Rule.BUDGET, f"{self._grants} grants and {self._runs} runs at a demand of {demand}")

        if (unvisited := self._unvisited()) is not None:
            # A visit without a grant parks its tenant, so this is an upper bound of the number of visits.
            changes = (change for batch in self._call.batches for change in batch.changes)
            visits_made = self._grants + sum(isinstance(each, Nudges) and each.n < 0 for each in changes)
            if self._runs < demand and self._grants < GRANTS and visits_made < self._domain.policy.budget:
                broken(
                    Rule.STOPPED, f"{self._runs} of {demand} runs, and a tenant was not visited", unvisited
                )
            elif after.lap_end is None:
                broken(Rule.WALK, "the lap's end was dropped while a tenant waited", unvisited)
            elif self._has_rounds:
                broken(Rule.QUANTUM, "several rounds were served, and a tenant was not visited", unvisited)
        # A write that has taken a tenant's work away ends its wait with this call, which need not visit it.
        for root in sorted(self._others.changed):
            self._rotation.review(root, claim)
        self._waits.finished_calls += 1

    def _turn(self, root: str, grants: Sequence[Grant], moved: Set[str]) -> None:
        """Advance to a root's position, and count its grants as a new turn or as the rest of the open one."""
        before, position = self._claim.before, self._domain[root].position
        is_new = (
            not before.turn_used or self._at != (before.laps, position - 1) or position != before.position
        )
        lap = self._at[0]
        lap += not self._at[1] < position <= self._lap_end(lap)
        self._pass_to(lap, position - 1)
        self._at = (lap, position)

        runs = sum(grant.runs for grant in grants)
        weight = self._domain[root].options.weight
        used, greatest = (0, weight) if is_new or self._has_passed_in_vain(root) else self._rotation.turn
        self._rotation.turn = (used + runs, max(greatest, weight))
        self._check_size(root, runs, *self._rotation.turn)
        for grant in grants:
            self._waits.end(grant.scope)
        self._visit(root, moved)
        self._served.add(root)
        for wait in self._waits.at(root):
            wait.shares_turn = True
        self._waits.count(root, weight, runs, is_new_turn=is_new)

    def _has_passed_in_vain(self, root: str) -> bool:
        """Return whether the call passed a root more often than it served it.

        The root's open turn may then have ended without a grant, and its grant be of a turn in the next lap.
        """
        domain, before, after = self._domain, self._claim.before, self._claim.after
        passes = after.laps - before.laps + (after.position >= domain[root].position)
        turns = (batch.grants for batch in self._call.batches if not batch.is_loan)
        return passes > sum(any(domain[each.scope].root == root for each in grants) for grants in turns)

    def _check_size(self, root: str, runs: int, in_turn: int, weight: int) -> None:
        if self._domain.share(self._claim) == "slots":
            running = sum(n for _, n in self._domain.live_claims(root, self._claim))
            is_too_large = max(in_turn, runs + (0 if root in self._others.changed else running)) > weight
        else:
            self._has_rounds |= in_turn > weight
            is_too_large = (in_turn > weight and in_turn > runs) or (
                runs > QUANTUM * weight and self._unvisited(besides=root) is not None
            )
        if is_too_large:
            self._verdict.broken(Rule.QUANTUM, f"{in_turn} runs in a turn at weight {weight}", root)

    def _lend(self, batch: Batch) -> None:
        """Check a batch of loans. They need the share "slots", and no waiting tenant below its share."""
        self._pass_to(self._claim.after.laps, self._claim.after.position)
        unvisited = self._unvisited()
        if unvisited is None and not self._failures:
            certain = self._served - self._others.written - self._others.locked
            unvisited = next(
                (root for root in sorted(certain) if self._domain.waiting(root, self._claim)[0]), None
            )
        if unvisited is not None or self._domain.share(self._claim) != "slots":
            self._verdict.broken(
                Rule.LOAN, f"{sum(grant.runs for grant in batch.grants)} runs lent", unvisited
            )
        self._send_back(grant.scope for grant in batch.grants)

    def _unvisited(self, besides: str | None = None) -> str | None:
        """Return a root that has certainly waited since the call began and has not been visited."""
        excused = (self._visited, self._others.changed, {besides})
        return next((root for root in self._waits.roots() if not any(root in each for each in excused)), None)

    def _lap_end(self, lap: int) -> int:
        return (lap == self._claim.before.laps and self._claim.before.lap_end) or NEVER

    def _pass_to(self, last_lap: int, position: int) -> None:
        """Advance up to and including a position, and count each waiting root on the way as visited."""
        while self._at < (last_lap, position):
            lap, after = self._at
            for root in self._waits.between(after, position if lap == last_lap else self._lap_end(lap)):
                self._visit(root, self._empty_visits[root].popleft() if self._empty_visits[root] else set())
            self._at = (lap, position) if lap == last_lap else (lap + 1, 0)

    def _visit(self, root: str, moved: Set[str]) -> None:
        """Update the waits that outlast a visit to `root`. `moved` went to the back of the group."""
        self._visited.add(root)
        missed = []
        for wait in self._waits.at(root):
            members_ahead = sum(self._in_line(scope) < wait.in_line for scope in moved - {wait.scope})
            wait.members_ahead += members_ahead
            if wait.scope in moved or not members_ahead:
                missed.append(wait)
        self._send_back(moved)
        others = self._others
        for wait in missed:
            if root in others.changed or (root in self._served and root in others.written):
                # The tenant may have had nothing to start. If it still has, a new wait begins.
                self._waits.end(wait.scope)
                continue
            wait.misses += 1
            wait.in_line = self._domain.tick()
            wait.unexplained_misses += root not in others.locked
            if wait.unexplained_misses > self._failures and wait.reason is not Reason.VIOLATED:
                wait.reason = Reason.VIOLATED
                detail = f"passed {wait.unexplained_misses} times in a row, at most {self._failures}"
                self._verdict.broken(Rule.FAILURES, detail, wait.scope)

    def _in_line(self, scope: str) -> int:
        """Return the tick at which a member last went to the back of its group, for this cursor."""
        return max(self._domain[scope].joined, self._rotation.sent_back.get(scope, 0))

    def _send_back(self, scopes: Iterable[str]) -> None:
        for scope in scopes:
            self._rotation.sent_back[scope] = self._domain.tick()
