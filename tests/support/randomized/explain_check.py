"""Judges explanations by real claims: after each, it plays claims in a transaction that it rolls back.

The judge calls none of the functions that explain. To test one statement it changes the domain first: it
lifts the limits that were not named, and takes away the runs that compete.
"""

from __future__ import annotations

from collections import Counter
from datetime import datetime, timedelta
from typing import Any

from django.db import connection
from psycopg.types.json import Jsonb

from tenantfair.db import Database
from tenantfair.runs import Explanation
from tenantfair.runs.explanation import diagnosis
from tests.support.claims import LEASE, ClaimDomain
from tests.support.monitoring.worker_rows import report_worker
from tests.support.randomized.history import DEMANDS, MAX_ATTEMPTS, History
from tests.support.randomized.trial_claims import TrialClaims

STATES_PER_SEED = 20
TICK = timedelta(microseconds=1)
QUEUE_SETS = (None, None, None, ["mail"], ["default"], ["mail", "video"])

_RUNS = """
    SELECT
        id, run_id, scope_key, coalesce(group_key, scope_key) AS turn, group_key, max_active, queue_name,
        priority, status, wake_at, claimed_at, poisoned_at, tenant_admitted_at IS NOT NULL AS is_admitted
    FROM tenantfair_run JOIN tenantfair_partition USING (scope_key) ORDER BY id
"""


def check_explanations(claim_domain: ClaimDomain, seed: int) -> Counter[str]:
    """Judge one explanation in each of `STATES_PER_SEED` states of the seed's history. Count the reasons."""
    history = History(claim_domain, seed)
    met: Counter[str] = Counter()
    with connection.cursor() as cursor:
        cursor.execute("SET synchronous_commit = off")
    try:
        history.begin()
        claim_domain.options(
            lease_recovery=history.chance.choice(("automatic", "automatic", "automatic", "manual"))
        )
        while met["states"] < STATES_PER_SEED:
            if runs := claim_domain.db.execute(_RUNS).fetchall():
                met.update(["states", *Trial(history, runs).judge()])
            step = history.chance.choices((_claim, History.write, History.wait), (2, 5, 1))[0]
            step(history)
    except AssertionError as failure:
        failure.add_note("\n".join([f"TENANTFAIR_EXPLAIN_SEED={seed}", *history.log]))
        raise
    finally:
        claim_domain.db.execute("DELETE FROM tenantfair_workerstatus")
        with connection.cursor() as cursor:
            cursor.execute("RESET synchronous_commit")
    if seed % 3 == 2:
        claim_domain.db.execute(
            "VACUUM tenantfair_run, tenantfair_partition, tenantfair_policy, tenantfair_schedule,"
            " tenantfair_nudge, tenantfair_alarm, tenantfair_roster,"
            " tenantfair_pending, tenantfair_workerstatus"
        )
    return met


def _claim(history: History) -> None:
    request = history.request()
    history.log.append(f"claim {request}")
    history.claim_domain.claim(**request, now=history.now, attempts=MAX_ATTEMPTS, trace=False)


class Trial(TrialClaims):
    """One run of one state, its explanation, and a worker whose claims test it."""

    def __init__(self, history: History, runs: list[Any]) -> None:
        self.history, self.claim_domain, self.db, self.chance = (
            history,
            history.claim_domain,
            history.claim_domain.db,
            history.chance,
        )
        self.now, self.runs = history.now, runs
        self.run = run = self.choose_run()
        self.policy = self.db.execute("SELECT * FROM tenantfair_policy").fetchone()
        workers = self.report_workers()
        self.serving = [
            (queues, busy) for queues, busy in workers if queues is None or run.queue_name in queues
        ]
        # Without a worker for the queue: the one that an operator would start.
        missing = [run.queue_name] if workers else None
        self.queues = self.chance.choice(self.serving)[0] if self.serving else missing
        self.found: Explanation = diagnosis.explain_run_at(self.now, run.run_id, Database("default"))
        history.log.append(f"{run} with workers {workers}: {self.found!r}")

    def choose_run(self) -> Any:
        """Return any run, a due one, or one that is likely to be its tenant's next."""
        due = [run for run in self.runs if self.due_since(run)]
        how = self.chance.choice(("any", "due", "next", "next"))
        if how == "any" or not due:
            return self.chance.choice(self.runs)
        some = self.chance.choice(due)
        own = [run for run in due if run.scope_key == some.scope_key]
        first = min(
            own,
            key=lambda run: (0 if run.is_admitted else 1000 - run.priority, run.wake_at or run.claimed_at),
        )
        return some if how == "due" else first

    def due_since(self, run: Any) -> datetime | None:
        if run.claimed_at and run.claimed_at < self.history.cutoff:
            return run.claimed_at + timedelta(seconds=LEASE)
        return run.wake_at if run.wake_at and run.wake_at <= self.now else None

    def report_workers(self) -> list[tuple[list[str] | None, int]]:
        """Store random workers, and return the queues and busy threads of those that claim."""
        workers = [
            (
                self.history.pick("queues", *QUEUE_SETS),
                self.chance.choice((0, 1, 2)),
                self.chance.random() < 0.1,
            )
            for _ in range(self.chance.choice((0, 1, 1, 1, 2)))
        ]
        self.db.execute("DELETE FROM tenantfair_workerstatus")
        for queues, busy, is_draining in workers:
            report_worker(queues=queues, threads=2, busy=busy, is_draining=is_draining)
        return [(queues, busy) for queues, busy, is_draining in workers if not is_draining]

    # The verdicts

    def judge(self) -> list[str]:
        """Assert that claims do what the explanation says, and return the names of what was checked."""
        found = self.found
        self.check_tenant()
        if stated := self.stored_reason():
            assert found.reason == stated
            self.check_no_start()
            if stated == "scheduled":
                assert found.due_at == self.run.wake_at
            return [stated]

        if found.limited_by:
            self.check_no_start()
            {"paused": self.check_pause, "at_cap": self.check_cap, "rate_limited": self.check_rate}[
                found.reason
            ]()
        else:
            with self.alone():
                assert self.starts()
            assert found.reason == ("behind_own_runs" if found.ahead else self.worker_cause())
        if found.reason != "paused":
            self.check_ahead()
        if found.max_other_starts is not None:
            self.check_bound()
        named = [f"{found.reason} by {found.limited_by}"] if found.limited_by else []
        return [found.reason, *named, *(["bounded"] if found.max_other_starts is not None else [])]

    def stored_reason(self) -> str | None:
        run = self.run
        if run.claimed_at and not self.due_since(run):
            return "running"
        if run.claimed_at:
            return "waiting" if self.policy.lease_recovery == "manual" else None
        if run.status != "running":
            return "waiting" if run.status == "waiting" else "finished"
        return "poisoned" if run.poisoned_at else "scheduled" if run.wake_at > self.now else None

    def worker_cause(self) -> str:
        if not self.serving:
            return "no_worker"
        return "awaiting_turn" if any(busy < 2 for _, busy in self.serving) else "workers_full"

    def check_tenant(self) -> None:
        """If this is the tenant's one longest-waiting run, the tenant has its reason."""
        run = self.run
        own = [self.due_since(each) for each in self.runs if each.scope_key == run.scope_key and each != run]
        since = self.due_since(run)
        if since and all(since < other for other in own if other):
            tenant = diagnosis.explain_tenant_at(self.now, run.scope_key, Database("default"))
            reason = self.worker_cause() if self.found.reason == "behind_own_runs" else self.found.reason
            assert (tenant.run_id, tenant.reason, tenant.running) == (run.run_id, reason, self.found.running)

    def check_no_start(self) -> None:
        """The next claims do not start the run, unless one frees a slot by poisoning a run first."""
        with self.rolled_back():
            before = self.outcomes_before_run(self.claims(256))
        assert before is None or (self.found.reason == "at_cap" and any(row.is_poisoned for row in before))

    def check_pause(self) -> None:
        owner = self.found.limited_by
        with self.alone():
            self.lift_limits()
            self.pause_only(owner)
            assert not self.starts()
            self.pause_only(None)
            assert self.starts()

    def check_cap(self) -> None:
        """The run starts under a cap of one more than `running`, and not under a cap of `running`."""
        found, run = self.found, self.run
        (parent_cap,) = self.db.execute(
            "SELECT max_active FROM tenantfair_partition WHERE scope_key = %s", [run.turn]
        ).fetchone()
        (own_caps,) = self.db.execute(
            "SELECT queue_caps FROM tenantfair_partition WHERE scope_key = %s", [run.scope_key]
        ).fetchone()
        assert found.cap == {
            "tenant": run.max_active or self.policy.max_active,
            "parent": parent_cap,
            "queue": (self.policy.queue_caps | (own_caps or {})).get(run.queue_name),
        }[found.limited_by]  # fmt: skip
        assert found.running >= found.cap
        with self.alone():
            self.lift_limits()
            for cap in (found.running, found.running + 1):
                if found.limited_by == "queue":
                    self.claim_domain.options(queue_caps=Jsonb({run.queue_name: 1}))
                    self.claim_domain.options(run.scope_key, queue_caps=Jsonb({run.queue_name: cap}))
                elif found.limited_by == "parent":
                    self.claim_domain.options(run.turn, max_active=cap)
                else:
                    self.claim_domain.options(max_active=cap)
                assert self.starts() == (cap > found.running)

    def check_rate(self) -> None:
        with self.alone():
            assert not self.starts(at=self.found.next_token_at - TICK)
            assert self.starts(at=self.found.next_token_at)

    def check_ahead(self) -> None:
        """Claims start exactly `ahead` of the tenant's runs first."""
        run = self.run
        # Only the order of admitted runs depends on the demand, and one large claim is faster.
        restarts = any(
            each.is_admitted and self.due_since(each) for each in self.runs if each.turn == run.turn
        )
        demand = 1 if restarts else self.found.ahead + 1
        with self.rolled_back():
            self.pause_others()
            self.lift_limits(
                queue_caps={
                    name: cap for name, cap in self.policy.queue_caps.items() if name != run.queue_name
                },
                queue_rates={
                    name: each for name, each in self.policy.queue_rates.items() if name != run.queue_name
                },
            )
            if run.turn != run.scope_key:
                self.postpone("scope_key = %s", run.turn)
            before = self.outcomes_before_run(self.claims(demand))
        assert before is not None
        own = [row for row in before if row.scope_key == run.scope_key]
        # Poison frees a slot in a capped queue. A worker with more queues than its peers sees more runs.
        if (
            (self.policy.queue_caps or self.policy.queue_rates) and any(row.is_poisoned for row in own)
        ) or any(queues != self.queues for queues, _ in self.serving):
            assert len(own) >= self.found.ahead
        else:
            assert len(own) == self.found.ahead

    def check_bound(self) -> None:
        """The tenant starts a run within the stated number of other starts, even if those end at once."""
        others, ending = 0, self.chance.random() < 0.5
        preference = self.chance.choice((None, "ready", "expired"))
        with self.rolled_back():
            for row in self.claims(self.chance.choice(DEMANDS), preference=preference, ending=ending):
                if row.scope_key == self.run.scope_key:
                    return
                others += 1
                assert others <= self.found.max_other_starts
        raise AssertionError("the tenant started no run")
