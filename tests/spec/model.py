"""The rules of internals/claim.md in plain Python, to compare the SQL with.

Imports nothing of the package. Times and intervals are datetimes and timedeltas, or integers. Nothing happens
during a call: other sessions hold their locks from before it until after it.

The model does not say which writes nudge a tenant. A call takes the nudges and the due alarms as arguments,
and without them walks exactly the tenants that have work that can start. `Moment.startable` states what
parking must never hide.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from fractions import Fraction
from itertools import zip_longest
from typing import Any, NamedTuple

GRANTS = 32
OUTCOMES = 256
ROUNDS = 8
LAP_MARGIN = 32
# A visit reads this many candidates more than its share, in case some are locked.
SPARE = 8
# A position with this many nudges is parked even if it has more work.
UNTIDY = 64
UNLIMITED = 2**31 - 1


@dataclass
class Row:
    """One run: due at `wake_at`, claimed at `claimed_at`, or in the state that `inactive` names."""

    id: int
    scope: str
    wake_at: Any = None
    claimed_at: Any = None
    admitted: bool = False
    attempts: int = 0
    inactive: str | None = None
    locked: bool = False
    queue: str = "default"
    priority: int = 0
    # Whether the run has not started before its expiry.
    is_late: bool = False

    @property
    def work_class(self) -> str:
        return "expired" if self.wake_at is None else "admitted_ready" if self.admitted else "queued_ready"

    @property
    def eligible_at(self) -> Any:
        return self.claimed_at if self.wake_at is None else self.wake_at


@dataclass
class Tenant:
    """One partition. `interval` is the time per token, and a parent's `group` is its own name."""

    position: int
    cap: int | None = None
    weight: int = 1
    interval: Any = None
    burst: int | None = None
    paused: bool = False
    group: str | None = None
    locked: bool = False
    epoch: int = 0
    empty_at: Any = None
    member_turn: int = 0
    lent_at: Any = None
    joined_turn: int = 0
    # Replaced and never changed, so that copies of a tenant may share it.
    queue_turns: Mapping[frozenset[str], int] = field(default_factory=dict)
    queue_caps: Mapping[str, int] = field(default_factory=dict)
    # By queue: the parts of a `QueueLimit` that it overrides, and when its bucket there was empty.
    queue_rates: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    queue_buckets: Mapping[str, Any] = field(default_factory=dict)
    # By queue, when its pause there ends or has ended. None stands for a pause without an end.
    queue_pauses: Mapping[str, Any] = field(default_factory=dict)

    def is_paused_in(self, queue: str, now: Any) -> bool:
        end = self.queue_pauses.get(queue, now)
        return end is None or end > now

    def turn(self, queues: frozenset[str] | None) -> int:
        """Return where the tenant stands in its group for the claims of one cursor."""
        return self.member_turn if queues is None else self.queue_turns.get(queues, self.joined_turn)


class Place(NamedTuple):
    """What a cancelled run keeps. It counts until it is freed, or a claim finds that `until` has passed."""

    scope: str
    queue: str
    until: Any


class Cursor(NamedTuple):
    position: int = 0
    laps: int = 0
    lap_end: int | None = None
    turn_used: int = 0


class Nudge(NamedTuple):
    """Puts a position on the walk of one queue, or of all. A due alarm has the same shape."""

    position: int
    scope: str
    queue: str = ""


class Recheck(Nudge):
    """A due alarm for runs that a limit probably holds back."""


class Outcome(NamedTuple):
    visit: int
    ordinal: int
    id: int
    scope: str
    work_class: str
    poison: bool
    attempt: int
    eligible_at: Any


class Inspection(NamedTuple):
    visit: int
    cursor_before: int
    cursor_after: int
    scope: str
    disposition: str
    outcome_count: int


class QueueLimit(NamedTuple):
    """What all tenants share in one queue."""

    cap: int | None = None
    interval: Any = None
    burst: int = 1


@dataclass
class Domain:
    """`cursors` has one cursor for each set of queues; the key None stands for all queues."""

    tenants: dict[str, Tenant]
    rows: list[Row]
    cap: int = 10
    interval: Any = None
    burst: int | None = None
    paused: bool = False
    paused_queues: Collection[str] = ()
    queue_caps: Mapping[str, int] = field(default_factory=dict)
    queue_rates: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    share: str = "starts"
    budget: int = 32
    max_attempts: int = 5
    lease_recovery: str = "automatic"
    cursors: dict[frozenset[str] | None, Cursor] = field(default_factory=dict)
    queue_limits: Mapping[str, QueueLimit] = field(default_factory=dict)
    queue_buckets: dict[str, Any] = field(default_factory=dict)
    # The stored alarms, due or not. One that names a tenant with a new parent parks that parent too.
    alarms: list[Nudge] = field(default_factory=list)
    # Sets of queues. The one served longest ago is first.
    queue_order: list[frozenset[str] | None] = field(default_factory=list)
    places: list[Place] = field(default_factory=list)

    def turn_of(self, scope: str) -> str:
        """Return the tenant whose position takes the turns for `scope`: its parent, or itself."""
        group = self.tenants[scope].group
        return scope if group is None else group

    def members(self, scope: str) -> list[str]:
        """Return `scope` and the tenants that have it as their parent."""
        return [name for name, tenant in self.tenants.items() if scope in (name, tenant.group)]

    def rotation(self, parent: str, queues: frozenset[str] | None) -> list[str]:
        """Return the members in the order in which the claims of one cursor serve them."""
        return sorted(self.members(parent), key=lambda name: (self.tenants[name].turn(queues), name))

    def next_turn(self, parent: str) -> int:
        """Return a turn behind every member in every order."""
        members = [self.tenants[name] for name in self.members(parent)]
        return 1 + max(turn for each in members for turn in (each.member_turn, *each.queue_turns.values()))

    def queue_cap(self, scope: str, queue: str) -> int:
        """Return a tenant's cap in a queue. Its own counts only while the queue has one for all."""
        if queue not in self.queue_caps:
            return UNLIMITED
        return self.tenants[scope].queue_caps.get(queue, self.queue_caps[queue])

    def queue_rate(self, scope: str, queue: str) -> QueueLimit | None:
        """Return a tenant's rate in a queue. Its own counts only while the queue has one for all."""
        if queue not in self.queue_rates:
            return None
        return QueueLimit(**{**self.queue_rates[queue], **self.tenants[scope].queue_rates.get(queue, {})})

    def admitted(self, *scopes: str, queue: str | None = None) -> int:
        holders = [*(row for row in self.rows if row.admitted), *self.places]
        return sum(each.scope in scopes and queue in (None, each.queue) for each in holders)

    def expire_places(self, now: Any) -> list[Nudge]:
        """Do what every call does first, and return the nudges that it leaves."""
        expired = [each.scope for each in self.places if each.until <= now]
        self.places = [each for each in self.places if each.until > now]
        return [Nudge(self.tenants[self.turn_of(scope)].position, scope) for scope in expired]

    def order_of_loans(self, running: dict[str, int], count: int) -> Iterator[str]:
        """Yield the taker of each of `count` loans, and add it to `running`, the borrowers' live claims."""

        def rank(scope: str) -> tuple[Any, ...]:
            own = self.tenants[scope]
            return Fraction(running[scope], own.weight), own.lent_at is not None, own.lent_at, own.position

        for _ in range(count if running else 0):
            running[scope := min(running, key=rank)] += 1
            yield scope

    def claim(self, **arguments: Any) -> Call:
        """Make one call, with the arguments of `Call`, and change the domain as it does."""
        call = Call(self, **arguments)
        call.run()
        return call


class Moment:
    """What may start in a domain at one time, if no row is locked and the domain is not paused."""

    def __init__(self, domain: Domain, now: Any, expired_before: Any) -> None:
        self.domain, self.now, self.expired_before = domain, now, expired_before

    def startable(self, scopes: Collection[str] | None = None) -> list[Row]:
        """Return the runs that are due and that no limit holds back."""
        return [row for row, limit in self.due(scopes) if limit is None]

    def due(self, scopes: Collection[str] | None = None) -> list[tuple[Row, str | None]]:
        """Return the due and the expired runs, each with the limit that holds it back."""
        rows = [
            row for row in self.domain.rows if (scopes is None or row.scope in scopes) and self.is_due(row)
        ]
        one_of_each = {(row.scope, row.queue, row.admitted): row for row in rows}
        limits = {kind: self.limit(row) for kind, row in one_of_each.items()}
        return [(row, limits[row.scope, row.queue, row.admitted]) for row in rows]

    def is_due(self, row: Row) -> bool:
        if row.claimed_at is not None:
            return row.admitted and not self.is_live(row)
        return row.wake_at is not None and row.wake_at <= self.now

    def is_live(self, row: Row) -> bool:
        """Return whether a claimed run keeps its lease. With manual recovery it does until it is reaped."""
        return self.domain.lease_recovery == "manual" or row.claimed_at >= self.expired_before

    def executing(self) -> list[Row | Place]:
        """Return the live claims and the places."""
        claimed = (row for row in self.domain.rows if row.claimed_at is not None and self.is_live(row))
        return [*claimed, *self.domain.places]

    def limit(self, row: Row) -> str | None:
        domain = self.domain
        tenant, parent = domain.tenants[row.scope], domain.tenants[domain.turn_of(row.scope)]
        if tenant.paused or parent.paused or row.queue in domain.paused_queues:
            return "paused"
        if tenant.is_paused_in(row.queue, self.now):
            return "paused"
        if row.admitted:
            return None
        slots, tokens = zip(self.own_room(row.scope), self.group_room(tenant.group), strict=True)
        if min(*slots, self.queue_slots(row.scope, row.queue)) <= 0:
            return "cap_debt_denial"
        return "rate_limited" if min(*tokens, self.queue_tokens(row.scope, row.queue)) <= 0 else None

    def own_room(self, scope: str) -> tuple[int, int]:
        """Return the free slots and the tokens for a tenant's own runs."""
        domain, tenant = self.domain, self.domain.tenants[scope]
        slots = (tenant.cap or domain.cap) - domain.admitted(scope)
        return slots, self.tokens(tenant, tenant.interval or domain.interval)

    def group_room(self, group: str | None) -> tuple[int, int]:
        """Return the free slots and the tokens of a group. The domain's cap and rate do not apply to it."""
        if group is None:
            return UNLIMITED, UNLIMITED
        parent = self.domain.tenants[group]
        slots = (parent.cap or UNLIMITED) - self.domain.admitted(*self.domain.members(group))
        return slots, self.tokens(parent, parent.interval)

    def queue_slots(self, scope: str, queue: str) -> int:
        return self.domain.queue_cap(scope, queue) - self.domain.admitted(scope, queue=queue)

    def queue_tokens(self, scope: str, queue: str) -> int:
        rate = self.domain.queue_rate(scope, queue)
        return UNLIMITED if rate is None else (self.now - self.queue_empty_at(scope, queue)) // rate.interval

    def queue_empty_at(self, scope: str, queue: str) -> Any:
        rate = self.domain.queue_rate(scope, queue)
        full = self.now - rate.burst * rate.interval
        return max(self.domain.tenants[scope].queue_buckets.get(queue, full), full)

    def spend_in_queue(self, scope: str, queue: str) -> None:
        if rate := self.domain.queue_rate(scope, queue):
            tenant, empty_at = self.domain.tenants[scope], self.queue_empty_at(scope, queue)
            tenant.queue_buckets = {**tenant.queue_buckets, queue: empty_at + rate.interval}

    def shared_room(self, queue: str) -> int:
        """Return how many runs of a queue may start, for all tenants together."""
        limit = self.domain.queue_limits.get(queue, QueueLimit())
        slots = limit.cap - sum(each.queue == queue for each in self.executing()) if limit.cap else UNLIMITED
        tokens = (self.now - self.shared_empty_at(queue)) // limit.interval if limit.interval else UNLIMITED
        return max(0, min(slots, tokens))

    def shared_empty_at(self, queue: str) -> Any:
        limit = self.domain.queue_limits[queue]
        full = self.now - limit.burst * limit.interval
        return max(self.domain.queue_buckets.get(queue, full), full)

    def tokens(self, tenant: Tenant, interval: Any) -> int:
        return UNLIMITED if interval is None else (self.now - self.empty_at(tenant, interval)) // interval

    def empty_at(self, tenant: Tenant, interval: Any) -> Any:
        """Return when the bucket was empty. It holds at most a burst of tokens."""
        full = self.now - (tenant.burst or self.domain.burst or 1) * interval
        return full if tenant.empty_at is None else max(tenant.empty_at, full)


class Call(Moment):
    """One claim. After `run` it has its `outcomes`, its `inspections` and its `disposition`."""

    def __init__(
        self,
        domain: Domain,
        *,
        now: Any,
        expired_before: Any,
        demand: int,
        preference: str | None = None,
        queues: Collection[str] | None = None,
        reserve: int = 0,
        nudges: Iterable[Nudge] | None = None,
        alarms: Collection[Nudge] = (),
        passed: Collection[int] = (),
    ) -> None:
        super().__init__(domain, now, expired_before)
        self.passed = set(passed)
        self.demand, self.preference, self.reserve, self.alarms = demand, preference, reserve, alarms
        self.queues = None if queues is None else frozenset(queues)
        self.scope_at = {tenant.position: scope for scope, tenant in domain.tenants.items()}
        self.nudges = self.nudges_for(None) if nudges is None else list(nudges)
        self.cursor = domain.cursors.get(self.queues, Cursor())
        self.left, self.grants_left = min(demand, OUTCOMES), GRANTS
        self.refused: set[str] = set()
        self.has_parked = False
        self.outcomes: list[Outcome] = []
        self.inspections: list[Inspection] = []
        self.disposition = "exhausted"

    # The call

    def run(self) -> None:
        if self.domain.paused:
            return
        self.cursor = self.cursor._replace(lap_end=self.cursor.lap_end or self.new_lap_end())
        self.park({alarm.position for alarm in self.alarms}, self.alarms)
        rechecks = sum(isinstance(alarm, Recheck) for alarm in self.alarms)
        is_done = self.take_turns() and len(self.alarms) - rechecks < self.domain.budget
        if is_done and self.domain.share == "slots":
            is_done = self.lend()
        is_done = is_done and rechecks < self.domain.budget
        if not self.outcomes and len(self.inspections) >= self.domain.budget:
            self.drop_needless()
        self.disposition = "exhausted" if is_done else "budget" if self.left else "filled"
        if is_done:
            self.cursor = self.cursor._replace(lap_end=None)
        if self.inspections or self.has_parked:
            self.domain.cursors[self.queues] = self.cursor

    def serves(self, queue: str) -> bool:
        return queue not in self.domain.queue_limits if self.queues is None else queue in self.queues

    def counts(self, queue: str) -> bool:
        """Return whether live claims in this queue count against a weight."""
        return self.queues is None or not self.queues.isdisjoint((queue, f"\t{queue}", ""))

    def walk(self, *, borrowers: bool = False) -> list[int]:
        """Return the positions with a nudge for the call's queues: those of borrowers, or all the others."""
        awake = {nudge.position for nudge in self.nudges if not nudge.queue or self.serves(nudge.queue)}
        if borrowers or self.domain.share == "starts":
            awake -= self.passed
        return [at for at in sorted(awake) if (self.running(at) >= self.weight(at)) == borrowers]

    def weight(self, position: int) -> int:
        tenant = self.domain.tenants[self.scope_at[position]]
        return 1 if tenant.locked else tenant.weight

    def running(self, position: int) -> int:
        """Return the live claims that count against a position's weight. A locked partition is not read."""
        scope = self.scope_at[position]
        if self.domain.share != "slots" or self.domain.tenants[scope].locked:
            return 0
        members = self.domain.members(scope)
        return sum(each.scope in members and self.counts(each.queue) for each in self.executing())

    # Turns

    def take_turns(self) -> bool:
        """Serve turns, and return whether the call has seen that no tenant waits for one."""
        while self.left and self.grants_left and len(self.inspections) < self.domain.budget:
            shares, is_whole = self.plan_turns()
            if self.serve(shares, is_loan=False) or not is_whole:
                continue
            if self.domain.share != "slots" or not self.park(self.untidy_positions()):
                return True
        return False

    def plan_turns(self) -> tuple[dict[int, int], bool]:
        """Return the share of each of the next positions, and whether they are the whole walk."""
        cursor, walk = self.cursor, self.walk()
        limit = min(self.grants_left, self.domain.budget - len(self.inspections))
        if not self.refused:
            limit = min(limit, self.left)
        ahead = [at for at in walk if self.is_in_lap(at)]
        behind = [at for at in walk if at not in ahead and at <= cursor.position]
        visits = (ahead + behind if ahead else walk)[:limit]
        is_whole = len(visits) < limit and (not ahead or max(self.scope_at) <= cursor.lap_end)

        rounds = 1
        if visits and is_whole and self.domain.share == "starts" and not cursor.turn_used:
            rounds = max(1, self.left // sum(map(self.weight, visits)))
            rounds = rounds if len(visits) == 1 else min(rounds, ROUNDS)
        used = Counter({cursor.position: cursor.turn_used})
        shares = {at: max(1, rounds * self.weight(at) - max(self.running(at), used[at])) for at in visits}
        return shares, is_whole

    def is_in_lap(self, position: int) -> bool:
        cursor = self.cursor
        return cursor.position - bool(cursor.turn_used) < position <= cursor.lap_end

    def new_lap_end(self) -> int:
        return max(self.scope_at, default=0) + LAP_MARGIN

    def advance(self, position: int, granted: int, share: int, *, wraps: bool) -> None:
        """Move the cursor to a visit. The turn stays open if the demand was filled before it was over."""
        before = self.cursor
        used = granted + (before.turn_used if position == before.position else 0)
        self.cursor = Cursor(
            position,
            before.laps + wraps,
            self.new_lap_end() if wraps else before.lap_end,
            used if not self.left and granted < share else 0,
        )

    # Loans

    def lend(self) -> bool:
        """Lend the demand that is left, less the reserve, and return whether nothing more can be lent."""
        while self.left and self.grants_left:
            borrowers = [at for at in self.walk(borrowers=True) if self.scope_at[at] not in self.refused]
            if not borrowers or self.left <= self.reserve:
                return True
            self.serve(self.plan_loans(borrowers), is_loan=True)
        return False

    def plan_loans(self, borrowers: list[int]) -> dict[int, int]:
        running = {self.scope_at[at]: self.running(at) for at in borrowers}
        takers = self.domain.order_of_loans(running, self.left - self.reserve)
        loans = Counter(self.domain.tenants[scope].position for scope in takers)
        return dict(list(loans.items())[: self.grants_left])

    # Visits

    def serve(self, shares: Mapping[int, int], *, is_loan: bool) -> bool:
        """Make the visits of one plan until the demand is filled, and return whether to plan again."""
        demand, to_park = self.left, set()
        # A plan wraps at most once, at its first position outside the lap.
        wraps_at = next((at for at in shares if not self.is_in_lap(at)), None)
        untidy = set(filter(self.is_untidy, shares))
        for earlier, (position, share) in enumerate(shares.items()):
            if not self.left:
                break
            scope, before = self.scope_at[position], self.cursor.position
            granted, denial, is_spent = self.visit(scope, min(share, demand))
            if not is_loan:
                self.advance(position, granted, share, wraps=position == wraps_at)
            elif granted:
                # The loans of one plan are a microsecond apart, which keeps their order.
                tick = timedelta(microseconds=1) if isinstance(self.now, datetime) else Fraction(1, 10**6)
                self.domain.tenants[scope].lent_at = self.now + earlier * tick
            if granted:
                self.grants_left -= 1
            else:
                self.refused.add(scope)
            if is_spent or position in untidy or (granted < share and self.left):
                to_park.add(position)
            disposition = "grant" if granted else denial or self.denial(scope)
            number = len(self.inspections) + 1
            self.inspections.append(
                Inspection(number, before, self.cursor.position, scope, disposition, granted)
            )
        return self.park(to_park) or self.left < demand

    def visit(self, scope: str, share: int) -> tuple[int, str | None, bool]:
        """Grant up to `share` runs. Return how many, the denial by a lock, and whether no room is left."""
        domain, tenant = self.domain, self.domain.tenants[scope]
        if tenant.locked:
            return 0, "partition_lock_skip", False
        if tenant.group is None:
            room = len(self.queue(scope, share + 1))
            candidates = self.candidates(scope, share, share)
        else:
            room = max(0, min(self.group_room(tenant.group)))
            candidates = self.group_candidates(scope, share, room)

        granted: list[Row] = []
        served: list[str] = []
        blocked: set[str] = set()
        denial, promoted = None, 0
        for row in candidates:
            if len(granted) == min(share, self.left) or (not row.admitted and promoted == room):
                continue
            if tenant.group is not None:
                served = [*(member for member in served if member != row.scope), row.scope]
            if row.locked:
                denial = denial or "lock_miss"
                if not row.admitted:
                    blocked.add(row.scope)
            elif not row.admitted and row.scope in blocked:
                denial = "denied"
            else:
                granted.append(row)
                promoted += not row.admitted
        for member in served:
            self.send_back(domain.tenants[member])
        self.lease(granted)
        return len(granted), denial, 0 < promoted == room

    def send_back(self, member: Tenant) -> None:
        domain = self.domain
        if self.queues is None:
            last = max(domain.tenants[name].member_turn for name in domain.members(member.group))
            member.member_turn = last + 1
        else:
            member.queue_turns = {**member.queue_turns, self.queues: domain.next_turn(member.group)}

    def queue(self, scope: str, limit: int) -> list[Row]:
        """Return the first queued runs of a tenant, as far as it and each of its queues have room."""
        rows = [row for row in self.startable([scope]) if not row.admitted and self.serves(row.queue)]
        slots = {
            queue: min(self.queue_slots(scope, queue), self.queue_tokens(scope, queue))
            for queue in {row.queue for row in rows}
        }
        heads = []
        for row in sorted(rows, key=lambda row: (-row.priority, row.wake_at, row.id)):
            slots[row.queue] -= 1
            if slots[row.queue] >= 0:
                heads.append(row)
        return heads[: max(0, min(limit, *self.own_room(scope)))]

    def candidates(self, scope: str, share: int, queued: int) -> list[Row]:
        """Return the runs of one tenant in the order in which a visit wants them."""
        admitted = [row for row in self.startable([scope]) if row.admitted and self.serves(row.queue)]
        by_age = sorted(admitted, key=lambda row: (row.eligible_at, row.id))
        rows = by_age + self.queue(scope, queued)
        heads = {row.work_class == "expired": row.id for row in reversed(rows)}.values()

        def rank(row: Row) -> tuple[bool, ...]:
            is_preferred = self.preference == ("expired" if row.work_class == "expired" else "ready")
            return (
                self.demand > 1 and row.id in heads,
                row.admitted,
                row.admitted and self.demand == 1 and is_preferred,
                row.admitted and self.is_poison(row),
            )

        return sorted(rows, key=rank, reverse=True)[: share + SPARE]

    def group_candidates(self, parent: str, share: int, room: int) -> list[Row]:
        """Return one run of each member in rotation, then a second of each, and so on."""
        tenants = self.domain.tenants
        if tenants[parent].group != parent:
            # A member's own position takes no turns.
            return []
        members = self.domain.rotation(parent, self.queues)
        each: list[list[Row]] = []
        missed = 0
        for name in members:
            rows = [] if tenants[name].locked else self.candidates(name, share, min(share, room))
            if not rows or len(each) - missed == share:
                continue
            head = next((row for row in rows if not row.admitted), None)
            is_missed = all(row.locked for row in rows if row.admitted or row is head)
            each.append(rows[:1] if is_missed else rows)
            missed += is_missed
        rounds = zip_longest(*each)
        return [row for rows in rounds for row in rows if row is not None][: share + SPARE + missed]

    def denial(self, scope: str) -> str:
        members = self.domain.members(scope) if self.domain.turn_of(scope) == scope else []
        return min((limit for _, limit in self.due(members) if limit), default="empty_page")

    # Grants

    def is_poison(self, row: Row) -> bool:
        return row.attempts >= self.domain.max_attempts

    def lease(self, rows: list[Row]) -> None:
        domain = self.domain
        for scope in {row.scope for row in rows}:
            tenant = domain.tenants[scope]
            tenant.epoch += 1
            own = [row for row in rows if row.scope == scope]
            admitted = [row for row in own if not (row.admitted or row.is_late or self.is_poison(row))]
            admissions = len(admitted)
            for row in admitted:
                self.spend_in_queue(scope, row.queue)
            self.spend(tenant, tenant.interval or domain.interval, admissions)
            if admissions and tenant.group not in (None, scope):
                self.spend(domain.tenants[tenant.group], domain.tenants[tenant.group].interval, admissions)
        visit = len(self.inspections) + 1
        for ordinal, row in enumerate(rows, 1):
            poison = self.is_poison(row)
            row.attempts += not poison
            self.outcomes.append(
                Outcome(
                    visit, ordinal, row.id, row.scope, row.work_class, poison, row.attempts, row.eligible_at
                )
            )
            row.wake_at, row.claimed_at = None, None if poison else self.now
            row.admitted, row.inactive = not poison, "poisoned" if poison else None
            if poison:
                self.nudges.append(Nudge(self.place(row.scope), row.scope))
        self.left -= len(rows)

    def spend(self, tenant: Tenant, interval: Any, admissions: int) -> None:
        if interval is not None:
            tenant.empty_at = self.empty_at(tenant, interval) + admissions * interval

    # Parking

    def is_untidy(self, position: int) -> bool:
        """Return whether a visit parks the position whatever it grants, so that its nudges do not pile up."""
        tenant = self.domain.tenants[self.scope_at[position]]
        return not tenant.locked and sum(nudge.position == position for nudge in self.nudges) >= UNTIDY

    def untidy_positions(self) -> set[int]:
        """Return the positions that a call parks before it lends."""
        written = {nudge.position for nudge in self.nudges if not nudge.queue}
        counts = Counter(nudge.position for nudge in self.nudges)
        misplaced = {nudge.position for nudge in self.nudges if nudge.position != self.place(nudge.scope)}
        return {at for at in written if counts[at] >= UNTIDY or at in misplaced}

    def place(self, scope: str) -> int:
        return self.domain.tenants[self.domain.turn_of(scope)].position

    def park(self, positions: Collection[int], alarms: Iterable[Nudge] = ()) -> bool:
        """Replace the nudges of some positions by those that the work of the tenants they name needs.

        Return whether one of those tenants takes its turn at another position.
        """
        self.has_parked |= bool(positions)
        stored = self.domain.alarms
        named = {each.scope for each in (*self.nudges, *alarms, *stored) if each.position in positions}
        stored[:] = [each for each in stored if each.position not in positions]
        turns = {self.domain.turn_of(scope) for scope in named | {self.scope_at[at] for at in positions}}
        self.nudges = [nudge for nudge in self.nudges if nudge.position not in positions]
        self.nudges += self.nudges_for({member for turn in turns for member in self.domain.members(turn)})
        return any(self.place(turn) not in positions for turn in turns)

    def drop_needless(self) -> None:
        """Drop the next nudges, as long as their tenants have no unfinished runs and no group."""
        busy = {row.scope for row in self.domain.rows if row.inactive in (None, "poisoned", "waiting")}
        # The sort is stable, as the index is.
        for nudge in sorted(self.nudges, key=lambda nudge: nudge.position):
            if nudge.position > self.cursor.position:
                is_own = self.scope_at.get(nudge.position) == nudge.scope
                if not is_own or nudge.scope in busy or self.domain.tenants[nudge.scope].group is not None:
                    return
                self.nudges.remove(nudge)

    def nudges_for(self, scopes: Collection[str] | None) -> list[Nudge]:
        work = {(self.domain.turn_of(row.scope), row.queue) for row in self.startable(scopes)}
        return [Nudge(self.domain.tenants[turn].position, turn, queue) for turn, queue in work]
