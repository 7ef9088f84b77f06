"""Goes through a recording call by call.

The claims of a domain follow one another, and each leaves two snapshots. Waits begin and end as the first one
shows the domain. Limits are checked in the last one, when the call holds the locks of all its grants.
"""

from __future__ import annotations

from collections.abc import Iterable

from tenantfair.certify.calls import Batch, Call, split
from tenantfair.certify.domain import Domain
from tenantfair.certify.limits import check_limits
from tenantfair.certify.record import Change, Claim, Grants, Options, Record, Runs
from tenantfair.certify.rotation import Rotation
from tenantfair.certify.verdict import Reason, Rule, Verdict, Violation
from tenantfair.certify.walk import Interference, Walk


def replay(record: Record, *, failures: int = 0) -> Verdict:
    """Judge every wait and call of a recording. A tenant may be missed `failures` times in a row."""
    judge = _Judge(record.opening, failures)
    calls, rest = split(record.rows)
    for call in calls:
        judge.take(call)
    judge.apply(rest)
    for rotation in judge.rotations.values():
        rotation.give_up(Reason.OPEN)
    return judge.verdict


class _Judge:
    def __init__(self, opening: Iterable[Change], failures: int) -> None:
        self.verdict = Verdict()
        self.rotations: dict[frozenset[str] | None, Rotation] = {}
        self._domain = Domain()
        self._failures = failures
        self.apply(opening)
        self._older = self._domain.busy_places()

    def apply(self, changes: Iterable[Change]) -> set[str]:
        """Make changes and return the places that they affect."""
        places: set[str] = set()
        for change in changes:
            places |= self._domain.apply(change)
            # The grants of a call are in its batches, so these belong to none.
            for grant in change.grants if isinstance(change, Grants) else ():
                detail = f"{grant.runs} runs leased without it"
                self.verdict.violations.append(Violation(Rule.CURSOR, grant.scope, None, detail))
        for rotation in self.rotations.values():
            rotation.affected |= places
        return places

    def take(self, call: Call) -> None:
        claim = call.claim
        self.verdict.calls += 1
        self.apply(call.earlier)
        if claim.queues not in self.rotations:
            self.rotations[claim.queues] = Rotation(self._domain, self.verdict, self._older)
        rotation = self.rotations[claim.queues]
        rotation.begin(call)

        changed, locked = self._contested(call.during, claim), self._contested(call.uncommitted, claim)
        others = Interference(self.apply(call.during), changed, locked)
        walk = Walk(call, rotation, self._domain, self.verdict, others, self._failures)
        edited = {change.scope for change in call.during if isinstance(change, Options)}
        for batch in call.batches:
            walk.take(batch)
            for place in sorted(self._grant(batch, claim, edited)):
                if rotation.waits.at(place):
                    rotation.review(place, claim)
        walk.finish()

    def _grant(self, batch: Batch, claim: Claim, edited: set[str]) -> set[str]:
        """Apply a batch, check its limits, and return the places that it affects."""
        domain = self._domain
        scopes = {scope for grant in batch.grants for scope in (grant.scope, domain[grant.scope].place)}
        before = {scope: domain[scope].options for scope in scopes}
        places = self.apply(batch.changes)
        check_limits(batch.grants, claim, before, edited, domain, self.verdict)
        return places

    def _contested(self, changes: Iterable[Change], claim: Claim) -> set[str]:
        """Return the places whose options, or runs that could start, are among the changes."""
        places = set()
        for change in changes:
            if isinstance(change, Options):
                places |= {self._domain[change.scope].place, change.scope}
                places |= set() if change.group is None else {change.group}
            elif isinstance(change, Runs) and change.n < 0:
                latest = claim.cutoff - 1 if change.state == "claimed" else claim.now
                if change.at <= latest:
                    places.add(self._domain[change.scope].place)
        return places
