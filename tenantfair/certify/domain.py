"""The domain as the journal builds it up, and which of its tenants wait.

It states the rules of admission again and shares no code with the claim that it checks. A *place* is what
takes a turn: a tenant without a parent, or a parent for its whole group.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import count

from tenantfair.certify.counting import Recent, Times
from tenantfair.certify.record import NEVER, Change, Claim, Nudges, Options, Policy, Position, Runs


@dataclass(slots=True)
class Tenant:
    """One tenant, with its runs by state and queue.

    `joined` is the tick at which its group last changed.
    """

    options: Options
    position: int = 0
    joined: int = 0
    runs: dict[tuple[str, str], Times] = field(default_factory=dict)

    @property
    def place(self) -> str:
        return self.options.scope if self.options.group is None else self.options.group

    def admitted(self, queue: str | None = None) -> int:
        return sum(
            times.total
            for (state, name), times in self.runs.items()
            if state != "queued" and queue in (None, name)
        )


class Domain:
    """The policy, the tenants and the walk at one point of the journal."""

    def __init__(self) -> None:
        self.policy = Policy()
        self.highest = 0
        self.tick = count(1).__next__
        self._tenants: dict[str, Tenant] = {}
        self._groups: defaultdict[str, set[str]] = defaultdict(set)
        self._walk: dict[int, Counter[str]] = {}
        self._parked = Recent()

    def __getitem__(self, scope: str) -> Tenant:
        if scope not in self._tenants:
            self._tenants[scope] = Tenant(Options(scope))
        return self._tenants[scope]

    def apply(self, change: Change) -> set[str]:
        """Make a change and return the places that it affects."""
        match change:
            case Runs(scope, state, queue, at, n):
                runs = self[scope].runs
                runs.setdefault((state, queue), Times()).add(at, n)
                if not runs[state, queue].total:
                    del runs[state, queue]
                return {self[scope].place}
            case Options():
                return self._configure(change)
            case Position(scope, position):
                self[scope].position = position
                self.highest = max(self.highest, position)
                return {self[scope].place}
            case Nudges():
                self._nudge(change)
            case Policy():
                self.policy = change
                return self.busy_places()
        return set()

    def busy_places(self) -> set[str]:
        return {tenant.place for tenant in self._tenants.values() if tenant.runs}

    def members(self, place: str) -> list[Tenant]:
        """Return the tenants that share the turn of a place."""
        if self[place].options.group is None:
            return [self[place]]
        return [self[scope] for scope in self._groups[place]]

    def is_awake(self, place: str, claim: Claim) -> bool:
        return any(not queue or claim.serves(queue) for queue in self._walk.get(self[place].position, ()))

    def awake_since(self, tick: int) -> int:
        """Return how many positions were on the walk at any time after a tick."""
        return len(self._walk) + self._parked.after(tick)

    def cap(self, tenant: Tenant) -> int:
        return tenant.options.cap or self.policy.cap

    def micros(self, tenant: Tenant) -> int | None:
        return tenant.options.micros or self.policy.micros

    def is_paused(self, tenant: Tenant, queue: str) -> bool:
        return (
            self.policy.paused
            or queue in self.policy.paused_queues
            or tenant.options.paused
            or self[tenant.place].options.paused
        )

    def live_claims(self, place: str, claim: Claim) -> list[tuple[int, int]]:
        """Return the times and numbers of a place's unexpired claims in the call's queues."""
        return [
            live
            for member in self.members(place)
            for (state, queue), times in member.runs.items()
            if state == "claimed" and claim.serves(queue)
            for live in times.since(claim.cutoff)
        ]

    def waiting(self, place: str, claim: Claim) -> tuple[set[str], int]:
        """Return the tenants of a place that a call could serve in its turn, and when time adds to them."""
        lease = claim.lease + 1
        if self.policy.share == "slots":
            live = self.live_claims(place, claim)
            if sum(n for _, n in live) >= self[place].options.weight:
                return set(), min(live)[0] + lease
        members = self.members(place)
        group = self[place].options
        opens = -NEVER
        if group.group is not None:
            opens = _opens(group.cap, members, group.micros, group.bucket)
        ready = {
            member.options.scope: min(self._ready_at(member, claim, opens, lease), default=NEVER)
            for member in members
        }
        return (
            {scope for scope, at in ready.items() if at <= claim.now},
            min((at for at in ready.values() if at > claim.now), default=NEVER),
        )

    def _ready_at(self, tenant: Tenant, claim: Claim, group_opens: int, lease: int) -> Iterator[int]:
        for (state, queue), times in tenant.runs.items():
            if not claim.serves(queue) or self.is_paused(tenant, queue):
                continue
            if state != "queued":
                yield times.first + (lease if state == "claimed" else 0)
            elif tenant.admitted(queue) < self.policy.queue_caps.get(queue, NEVER):
                opens = _opens(self.cap(tenant), [tenant], self.micros(tenant), tenant.options.bucket)
                yield max(times.first, opens, group_opens)

    def _configure(self, options: Options) -> set[str]:
        tenant = self[options.scope]
        before = tenant.place
        if options.group != tenant.options.group:
            self._groups[before].discard(options.scope)
            if options.group is not None:
                self._groups[options.group].add(options.scope)
            tenant.joined = self.tick()
        tenant.options = options
        return {before, tenant.place}

    def _nudge(self, nudges: Nudges) -> None:
        queues = self._walk.setdefault(nudges.position, Counter())
        queues += {nudges.queue: nudges.n}
        if queues:
            self._parked.forget(nudges.position)
        else:
            del self._walk[nudges.position]
            self._parked.see(nudges.position, self.tick())


def _opens(cap: int | None, tenants: Iterable[Tenant], micros: int | None, bucket: int) -> int:
    """Return when a cap and a token bucket have room for one more run."""
    if cap is not None and sum(tenant.admitted() for tenant in tenants) >= cap:
        return NEVER
    return bucket + micros if micros else -NEVER
