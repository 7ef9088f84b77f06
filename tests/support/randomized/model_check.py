"""Plays a random history on the real SQL, and checks every step against the model and against the limits."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager
from copy import deepcopy
from datetime import datetime, timedelta
from typing import Any

from tests.spec import model
from tests.spec.limited import LimitedCall
from tests.support.claims import LEASE, ClaimDomain, Claimed, connect, open_claim_domain
from tests.support.db.rows import without_autovacuum
from tests.support.randomized.history import MAX_ATTEMPTS, QUEUES, History
from tests.support.randomized.stored_domain import read_domain, read_due_alarms, read_nudges

TICK = timedelta(microseconds=1)
# Parking must hold for these seconds ahead too, because time passes without a write.
HORIZONS = (0, 1, 30, LEASE + 1, 1000)


@contextmanager
def open_model_domain() -> Iterator[ClaimDomain]:
    """Yield a domain that accepts any scan budget."""
    # Autovacuum locks a table to truncate it, on a busy machine for longer than a claim waits.
    with without_autovacuum(), open_claim_domain() as found, found.any_budget():
        found.db.execute("SET synchronous_commit = off")
        yield found


def check_history(claim_domain: ClaimDomain, seed: int, steps: int, *, limits: bool = False) -> Counter[str]:
    """Check a claim on the seed's random state and `steps` more steps. Return what the claims met."""
    history = History(claim_domain, seed, limits=limits)
    checker = Checker(history)
    try:
        history.begin()
        checker.look()
        checker.claim()
        for _ in range(steps):
            step = history.chance.choices((checker.claim, history.write, history.wait), (5, 4, 2))[0]
            step()
            if step != checker.claim:
                checker.look()
    except AssertionError as failure:
        failure.add_note("\n".join([f"TENANTFAIR_MODEL_SEED={seed}", *history.log]))
        raise
    if seed % 10 == 9:
        claim_domain.db.execute(
            "VACUUM tenantfair_run, tenantfair_partition, tenantfair_schedule, tenantfair_policy"
        )
        claim_domain.db.execute(
            "VACUUM tenantfair_nudge, tenantfair_alarm, tenantfair_roster, tenantfair_pending"
        )
    return checker.met


class Checker:
    """`domain` and `nudges` are the stored ones after the last step."""

    domain: model.Domain
    nudges: list[model.Nudge]

    def __init__(self, history: History) -> None:
        self.history, self.claim_domain, self.db = history, history.claim_domain, history.claim_domain.db
        self.met: Counter[str] = Counter()
        self.rates: dict[tuple[str, str], tuple[timedelta, int]] = {}
        self.admissions: dict[tuple[str, str], list[tuple[datetime, int]]] = defaultdict(list)

    def look(self) -> None:
        self.domain, self.nudges = read_domain(self.db), read_nudges(self.db)
        self.check_parking()
        self.check_idle()
        rates = dict(rates_of(self.domain))
        for bucket in self.rates:
            if rates.get(bucket) != self.rates[bucket]:
                self.admissions.pop(bucket, None)
        self.rates = rates

    def claim(self) -> None:
        history, before = self.history, self.domain
        request, (runs, scopes) = history.request(), history.locks()
        history.log.append(f"claim {request}, locked runs {runs} and partitions {scopes}")
        nudges = self.nudges + before.expire_places(history.now)
        expected = deepcopy(before)
        set_locks(expected, runs, scopes)
        alarms = read_due_alarms(self.db, history.now, history.cutoff, before.budget)
        is_limited = bool(before.queue_limits.keys() & set(request["queues"] or QUEUES))
        # The model has no alarms of its own, so it cannot say which ones the first walk leaves to the next.
        is_modelled = not is_limited or len(alarms) < before.budget
        call = (LimitedCall if is_limited else model.Domain.claim)(
            expected,
            now=history.now,
            expired_before=history.cutoff,
            nudges=nudges,
            alarms=alarms,
            **request,
        )
        set_locks(expected, [], [])

        # The model does not know of the trace, so a call must match it with the trace and without.
        trace = history.chance.random() < 0.6
        with self.held(runs, scopes):
            found = self.claim_domain.claim(**request, now=history.now, attempts=MAX_ATTEMPTS, trace=trace)
        assert found.error is None
        self.look()
        self.check_limits(before, found)
        if not runs and not scopes:
            (self.check_nothing_is_left if is_limited else self.check_who_waits)(before, call, found)
        if not is_modelled:
            return
        self.check_rows(found, call, trace)
        assert (self.domain.rows, self.domain.places) == (expected.rows, expected.places)
        assert self.domain.tenants == expected.tenants
        assert self.domain.cursors == expected.cursors
        assert self.domain.queue_buckets == expected.queue_buckets
        assert self.domain.queue_order == expected.queue_order
        assert sorted(self.nudges) == sorted(call.nudges)
        self.met["places"] += bool(before.places)
        self.met.update(["claims", call.disposition, *(each.disposition for each in call.inspections)])
        self.met.update("poison" if each.poison else each.work_class for each in call.outcomes)

    @contextmanager
    def held(self, runs: list[int], scopes: list[str]) -> Iterator[None]:
        if not runs and not scopes:
            yield
            return
        with closing(connect()) as holder, holder.transaction():
            holder.execute("SELECT FROM tenantfair_run WHERE id = ANY (%s) FOR UPDATE", [runs])
            holder.execute("SELECT FROM tenantfair_partition WHERE scope_key = ANY (%s) FOR UPDATE", [scopes])
            yield

    def check_rows(self, found: Claimed, call: model.Call, trace: bool) -> None:
        inspections = [
            (
                row.visit_ordinal,
                row.cursor_before,
                row.cursor_after,
                row.scope_key,
                row.disposition,
                row.outcome_count,
            )
            for row in found.inspections
        ]
        assert inspections == (call.inspections if trace else [])
        outcomes = [
            model.Outcome(
                row.visit_ordinal,
                row.outcome_ordinal,
                run,
                row.scope_key,
                row.work_class,
                row.claim_token is None,
                row.claim_attempt,
                row.eligible_at,
            )
            for row, run in zip(found.outcomes, self.claim_domain.ids(found.outcomes), strict=True)
        ]
        assert outcomes == call.outcomes
        assert len({row.claim_token for row in found.leases}) == len(found.leases)
        assert found.denials == Counter(
            each.disposition for each in call.inspections if not each.outcome_count
        )
        assert (found.call.inspections, found.call.outcome_count) == (len(call.inspections), len(outcomes))
        assert (found.call.cursor_after, found.call.laps_after) == call.cursor[:2]
        assert found.call.disposition == call.disposition

    def check_limits(self, before: model.Domain, found: Claimed) -> None:
        """Recount the caps, the pauses and the rates, without the model's rules."""
        admitted, earlier = admitted_by_limit(self.domain), admitted_by_limit(before)
        for (limit, cap), count in admitted.items():
            assert count <= max(cap, earlier[limit, cap]), limit
        spent: Counter[tuple[str, str]] = Counter()
        late = {row.id for row in before.rows if row.is_late}
        for run, row in zip(self.claim_domain.ids(found.outcomes), found.outcomes, strict=True):
            parent = before.turn_of(row.scope_key)
            assert not any(
                each.paused for each in (before, before.tenants[row.scope_key], before.tenants[parent])
            )
            assert row.queue_name not in before.paused_queues
            assert not before.tenants[row.scope_key].is_paused_in(row.queue_name, self.history.now)
            if row.work_class == "queued_ready" and row.claim_token is not None and run not in late:
                spent.update([("tenant", row.scope_key), ("group", parent), (row.queue_name, row.scope_key)])
            if row.queue_name in before.queue_limits and row.claim_token is not None:
                self.met["limited"] += 1
                spent["queue", row.queue_name] += run not in late
                claims = [each.claimed_at for each in self.domain.rows if each.queue == row.queue_name]
                live = sum(at >= self.history.cutoff for at in claims if at)
                live += sum(each.queue == row.queue_name for each in self.domain.places)
                assert live <= (before.queue_limits[row.queue_name].cap or live)
        for bucket in spent.keys() & self.rates.keys():
            interval, burst = self.rates[bucket]
            self.admissions[bucket].append((self.history.now, spent[bucket]))
            total = 0
            for since, count in reversed(self.admissions[bucket]):
                total += count
                assert total <= burst + (self.history.now - since) / interval, bucket

    def check_who_waits(self, before: model.Domain, call: model.Call, found: Claimed) -> None:
        """Only borrowers wait after a call that has lent, and after an exhausted one only for the reserve."""
        waiting = {self.domain.turn_of(row.scope) for row in self.startable(self.history.now, call.queues)}
        executing = model.Moment(self.domain, self.history.now, self.history.cutoff).executing()
        running = Counter(before.turn_of(each.scope) for each in executing if call.counts(each.queue))
        spare = {scope: tenant.weight - running[scope] for scope, tenant in before.tenants.items()}
        has_lent = before.share == "slots" and any(
            spare[before.turn_of(row.scope_key)] < 0 for row in found.leases
        )
        is_exhausted = found.call.disposition == "exhausted"
        if has_lent or is_exhausted:
            assert [scope for scope in waiting if spare[scope] > 0] == []
        if waiting and is_exhausted:
            assert before.share == "slots"
            assert min(call.demand, model.OUTCOMES) - len(found.outcomes) <= call.reserve

    def check_nothing_is_left(self, before: model.Domain, call: LimitedCall, found: Claimed) -> None:
        """After an exhausted call, a run waits only for a limit, the reserve or a kept thread."""
        if found.call.disposition == "exhausted" and not call.kept:
            assert self.startable(self.history.now, call.queues) == []

    def check_parking(self) -> None:
        """Work that can start has a nudge for its queue or an alarm that is due."""
        alarms = self.db.execute("SELECT * FROM tenantfair_alarm").fetchall()
        awake = {(nudge.position, nudge.queue) for nudge in self.nudges}
        for seconds in HORIZONS:
            now = self.history.now + timedelta(seconds=seconds)
            cutoff = now - timedelta(seconds=LEASE)
            is_automatic = self.domain.lease_recovery == "automatic"
            due = {
                alarm.ring_position
                for alarm in alarms
                if (alarm.due_at and alarm.due_at <= now)
                or (is_automatic and alarm.claimed_at and alarm.claimed_at < cutoff)
            }
            for row in model.Moment(self.domain, now, cutoff).startable():
                at = self.domain.tenants[self.domain.turn_of(row.scope)].position
                assert at in due or awake & {(at, ""), (at, row.queue)}, f"lost in {seconds} s: {row}"

    def check_idle(self) -> None:
        """The idle check is never late, and the sweep finds nothing."""
        now = self.history.now
        queues = self.history.pick("queues", None, *([queue] for queue in QUEUES))
        next_at, lost = self.db.execute(
            "SELECT tenantfair_next_claim_at(%s, %s::text[]), lost FROM tenantfair_find_lost(%s, 0, 99)",
            [now, queues, now],
        ).fetchone()
        assert lost == []
        if next_at is None or next_at > now:
            just_before = now + timedelta(days=1) if next_at is None else next_at - TICK
            assert self.startable(just_before, queues) == [], f"the idle check says {next_at}"

    def startable(self, now: datetime, queues: Any) -> list[model.Row]:
        """Return what can start at `now`, if no further lease has expired by then."""
        moment = model.Moment(self.domain, now, self.history.cutoff)
        full = {queue for queue in self.domain.queue_limits if not moment.shared_room(queue)}
        rows = [row for row in moment.startable() if row.queue not in full]
        return [row for row in rows if not self.domain.paused and (queues is None or row.queue in queues)]


def set_locks(domain: model.Domain, runs: list[int], scopes: list[str]) -> None:
    for row in domain.rows:
        row.locked = row.id in runs
    for scope, tenant in domain.tenants.items():
        tenant.locked = scope in scopes


def admitted_by_limit(domain: model.Domain) -> Counter[tuple[str, int]]:
    """Count the admitted runs under each cap. A key is the cap's name and its value."""
    counts: Counter[tuple[str, int]] = Counter()
    for row in (*(row for row in domain.rows if row.admitted), *domain.places):
        tenant = domain.tenants[row.scope]
        counts[f"tenant {row.scope}", tenant.cap or domain.cap] += 1
        if row.queue in domain.queue_caps:
            counts[f"queue {row.queue} of {row.scope}", domain.queue_cap(row.scope, row.queue)] += 1
        if tenant.group is not None and (cap := domain.tenants[tenant.group].cap):
            counts[f"group {tenant.group}", cap] += 1
    return counts


def rates_of(domain: model.Domain) -> Iterator[tuple[tuple[str, str], tuple[timedelta, int]]]:
    """Yield the time per token and the burst of each queue, tenant and group that has a rate."""
    for queue, limit in domain.queue_limits.items():
        if limit.interval:
            yield ("queue", queue), (limit.interval, limit.burst)
    for scope, tenant in domain.tenants.items():
        burst = tenant.burst or domain.burst or 1
        if interval := tenant.interval or domain.interval:
            yield ("tenant", scope), (interval, burst)
        for queue in domain.queue_rates:
            rate = domain.queue_rate(scope, queue)
            yield (queue, scope), (rate.interval, rate.burst)
        if tenant.group == scope and tenant.interval:
            yield ("group", scope), (tenant.interval, burst)
