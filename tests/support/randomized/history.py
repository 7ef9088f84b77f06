"""A random domain and random writes to it, in plain SQL and at simulated times, all from one seed."""

from __future__ import annotations

import random
from datetime import UTC, datetime, timedelta
from itertools import cycle
from typing import Any

from psycopg.types.json import Jsonb

from tests.support.claims import LEASE, ClaimDomain, clear

QUEUES = ("default", "mail", "video")
MAX_ATTEMPTS = 3
DEMANDS = (1, 1, 1, 1, 2, 2, 3, 3, 4, 5, 8, 9, 17, 40, 300)
# An enqueue goes by the real clock: in the past it writes a nudge, in the future an alarm.
STARTS = (datetime(2020, 1, 1, tzinfo=UTC), datetime(2200, 1, 1, tzinfo=UTC))
OPTIONS = ("weights", "slots", "groups", "rates", "pauses", "priorities", "queues", "poison", "locks")
KINDS = ("queued", "ready", "live", "expired", "later", "waiting", "poisoned", "completed")
MIXES = (
    (1, 0, 0, 0, 0, 0, 0, 0),
    (10, 1, 1, 0, 1, 0, 0, 0),
    (10, 0, 4, 1, 1, 0, 0, 0),
    (3, 10, 2, 0, 1, 0, 0, 1),
    (5, 3, 3, 8, 1, 1, 0, 0),
    (1, 0, 3, 0, 8, 4, 3, 2),
    (5, 4, 3, 4, 2, 1, 1, 1),
)
SLOW = {"rate": "6/m", "rate_micros": 10**7}
FAST = {"rate": "3/s", "rate_micros": 333_334, "burst": 3}
QUEUE_LIMITS = (
    {},
    {"mail": {"cap": 3}},
    {"mail": {"rate": "1/s", "rate_micros": 10**6}},
    {"default": {"cap": 8, "rate": "3/s", "rate_micros": 333_334, "burst": 5}},
    {"mail": {"rate": "6/m", "rate_micros": 10**7, "burst": 2}, "video": {"cap": 40}},
)

_INSERT = """
    INSERT INTO tenantfair_run (
        tenant_id, task_path, status, wake_at, claim_token, claimed_at, tenant_admitted_at, claim_attempts,
        poisoned_at, poison_reason, finished_at, queue_name, priority, expires_at
    )
    SELECT
        nullif(scope, ''), 'tests.task',
        CASE WHEN kind IN ('waiting', 'completed') THEN kind ELSE 'running' END,
        CASE WHEN kind IN ('queued', 'ready', 'later') THEN at END,
        CASE WHEN kind IN ('live', 'expired') THEN gen_random_uuid() END,
        CASE WHEN kind IN ('live', 'expired') THEN at END,
        CASE WHEN kind IN ('ready', 'live', 'expired') THEN at END,
        attempts,
        CASE WHEN kind = 'poisoned' THEN at END,
        CASE WHEN kind = 'poisoned' THEN 'test' END,
        CASE WHEN kind = 'completed' THEN at END,
        queue, priority,
        -- About one run in five is late.
        CASE WHEN n %% 5 = 2 THEN timestamptz '-infinity' END
    FROM unnest(%s::text[], %s::text[], %s::timestamptz[], %s::integer[], %s::text[], %s::integer[])
        WITH ORDINALITY AS new (scope, kind, at, attempts, queue, priority, n)
"""
# Seconds from now at which a run of each kind is due or was claimed.
_TIMES = {
    "live": (-LEASE, -59, -1, 0),
    "expired": (-LEASE - 0.000001, -LEASE - 0.000002, -200),
    "later": (0.000001, 1, 30, 100),
}
_UNCLAIMED: dict[str, Any] = {"claim_token": None, "claimed_at": None, "claimed_by": None}
_UNADMITTED = _UNCLAIMED | {"tenant_admitted_at": None, "poisoned_at": None, "poison_reason": None}


class History:
    """`options` are those that this history uses. `log` describes the writes so far."""

    def __init__(self, claim_domain: ClaimDomain, seed: int, *, limits: bool = False) -> None:
        self.claim_domain = claim_domain
        self.chance = chance = random.Random(seed)
        self.now = chance.choice(STARTS)
        often = chance.choice((0, 0.3, 0.6, 0.6, 0.8, 1))
        self.options = {name for name in OPTIONS if chance.random() < often}
        if limits:
            self.options |= {"queues", "queue limits"}
        # One history in four switches between automatic and manual recovery at its writes.
        self.recoveries = cycle(("manual", "manual", "automatic")) if seed % 4 == 3 else None
        # One in three has rates in queues. They are drawn apart, so that a seed keeps its other choices.
        self.rate_chance = random.Random(seed) if seed % 3 == 0 else None
        # So are the tenants' pauses in queues, which every second history has.
        self.pause_chance = random.Random(seed) if seed % 2 == 0 else None
        self.mix = chance.choice(MIXES)
        self.scopes: list[str] = []
        self.groups: dict[str, str | None] = {}
        self.log: list[str] = [f"options {sorted(self.options)}"]

    @property
    def cutoff(self) -> datetime:
        return self.now - timedelta(seconds=LEASE)

    def begin(self) -> None:
        """Replace the stored domain by a random one."""
        chance, claim_domain = self.chance, self.claim_domain
        clear(claim_domain.db)
        with claim_domain.db.transaction():
            claim_domain.policy(budget=chance.choice((2, 3, 9, 32, 32, 32, 32, 32, 40)))
            claim_domain.options(max_attempts=MAX_ATTEMPTS, lease_seconds=LEASE)
            for edit in self.policy_edits():
                claim_domain.options(**edit)
            self.switch_recovery()
            self.add_tenants(chance.choice((1, 1, 2, 2, 3, 3, 4, 5, 8, 12, 36)))
            for _ in range(min(len(self.scopes), 8)):
                self.edit_tenant()
                self.regroup()
            positions = sorted(claim_domain.positions().values())
            claim_domain.options(
                scan_ring_position=chance.choice((0, *positions)),
                scan_turn_used=chance.choice((0, 0, 0, 1, 2)),
            )

    def write(self) -> None:
        """Make one to three random writes in one transaction."""
        writes = {
            self.enqueue: 4,
            self.end_runs: 8,
            self.wake_runs: 1,
            self.edit_tenant: 3,
            self.regroup: 2,
            self.edit_policy: 2,
            self.newcomers: 0.5,
        }
        with self.claim_domain.db.transaction():
            for write in self.chance.choices(
                list(writes), list(writes.values()), k=self.chance.choice((1, 1, 3))
            ):
                write()
            self.switch_recovery()

    def wait(self) -> None:
        seconds = self.chance.choice((0.000001, 1, 1, 5, 10, 30, LEASE, LEASE + 1))
        self.now += timedelta(seconds=seconds)
        self.log.append(f"{seconds} s pass")

    def request(self) -> dict[str, Any]:
        """Return the arguments of a random claim."""
        return {
            "demand": self.chance.choice(DEMANDS),
            "preference": self.chance.choice((None, "ready", "expired")),
            "queues": self.pick("queues", None, None, ["mail"], ["default"], ["video", "mail"]),
            "reserve": self.pick("slots", 0, 0, 1, 3),
        }

    def locks(self) -> tuple[list[int], list[str]]:
        """Return the runs and the partitions that another session is to hold."""
        often = self.pick("locks", 0, 0.1, 0.4)
        if not often:
            return [], []
        runs = [run for run in self.runs("true") if self.chance.random() < often]
        return runs, [scope for scope in self.scopes if self.chance.random() < often / 2]

    def pick(self, option: str, unused: Any, *others: Any) -> Any:
        return self.chance.choice((unused, *others)) if option in self.options else unused

    # Runs

    def add_tenants(self, count: int) -> None:
        new = [
            f"t{number:03}" if number else "" for number in range(len(self.scopes), len(self.scopes) + count)
        ]
        self.chance.shuffle(new)
        self.claim_domain.db.execute(
            "INSERT INTO tenantfair_partition (scope_key) SELECT unnest(%s::text[])", [new]
        )
        self.scopes += new
        deep = self.chance.choice((0.3, 0.9, 0.9)) if count < 10 else 0.05
        depths = [self.chance.randint(*(9, 40) if self.chance.random() < deep else (0, 4)) for _ in new]
        scopes = [scope for scope, depth in zip(new, depths, strict=True) for _ in range(depth)]
        self.insert(scopes, self.chance.choices(KINDS, self.mix, k=len(scopes)))

    def newcomers(self) -> None:
        if len(self.scopes) < 40:
            self.add_tenants(self.chance.choice((1, 1, 2, 35)))

    def enqueue(self) -> None:
        scopes = self.chance.choices(self.scopes, k=self.chance.choice((1, 2, 12, 30)))
        self.insert(scopes, self.chance.choices(("queued", "queued", "later"), k=len(scopes)))

    def insert(self, scopes: list[str], kinds: list[str]) -> None:
        seconds = [self.chance.choice(_TIMES.get(kind, (-200, -70, -2, -1, 0))) for kind in kinds]
        attempts = [self.pick("poison", 0, 0, 1, MAX_ATTEMPTS - 1, MAX_ATTEMPTS) for _ in kinds]
        queues = [self.pick("queues", *QUEUES) for _ in kinds]
        priorities = [self.pick("priorities", 0, 0, -100, 5) for _ in kinds]
        times = [self.now + timedelta(seconds=each) for each in seconds]
        self.claim_domain.db.execute(_INSERT, [scopes, kinds, times, attempts, queues, priorities])
        self.log.append(f"insert {len(scopes)} runs of {sorted(set(scopes))}")

    def runs(self, condition: Any) -> list[int]:
        found = self.claim_domain.db.execute(f"SELECT id FROM tenantfair_run WHERE {condition} ORDER BY id")
        return [row.id for row in found]

    def some_runs(self, condition: str) -> list[int]:
        runs = self.runs(condition)
        return self.chance.sample(runs, min(len(runs), self.chance.choice((1, 1, 2, 5, 100))))

    def end_runs(self) -> None:
        """Do to some runs what their holders or an operator can do, and let cancelled tasks stop."""
        later = self.now + timedelta(seconds=self.chance.choice((0, 1, 30)))
        completed = _UNADMITTED | {"status": "completed", "finished_at": self.now, "wake_at": None}
        claimed = "claim_token IS NOT NULL"
        name, condition, columns = self.chance.choice(
            (
                *[("complete", claimed, completed)] * 4,
                ("give back", claimed, _UNCLAIMED | {"wake_at": self.now}),
                ("snooze", claimed, _UNADMITTED | {"wake_at": later}),
                ("wait", claimed, _UNADMITTED | {"status": "waiting"}),
                ("heartbeat", claimed, {"claimed_at": self.now}),
                ("cancel", "finished_at IS NULL", completed | {"status": "cancelled"}),
                ("change the queue of", "wake_at IS NOT NULL", {"queue_name": self.pick("queues", *QUEUES)}),
                ("delete", "tenant_admitted_at IS NOT NULL", None),
            )
        )
        runs = self.some_runs(condition)
        if columns is None:
            self.claim_domain.db.execute("DELETE FROM tenantfair_run WHERE id = ANY (%s)", [runs])
        elif runs:
            self.claim_domain.change(*runs, **columns)
        if name == "complete":
            self.claim_domain.db.execute("DELETE FROM tenantfair_handover WHERE queue_name = 'default'")
        self.log.append(f"{name} {runs}")

    def wake_runs(self) -> None:
        if runs := self.some_runs("claim_token IS NULL AND tenant_admitted_at IS NULL"):
            queued = {"status": "running", "finished_at": None, "wake_at": self.now, "claim_attempts": 0}
            self.claim_domain.change(*runs, **_UNADMITTED, **queued)
            self.log.append(f"wake {runs}")

    # Options

    def rate(self) -> dict[str, Any]:
        rate, micros = self.pick("rates", (None, None), ("1/s", 10**6), ("6/m", 10**7), ("3/s", 333_334))
        return {"rate": rate, "rate_micros": micros, "burst": self.pick("rates", None, 2, 5)}

    def queue_rates(self, *choices: dict[str, Any]) -> dict[str, Any]:
        return {"queue_rates": Jsonb(self.rate_chance.choice(choices))} if self.rate_chance else {}

    def queue_pauses(self) -> dict[str, Any]:
        if (chance := self.pause_chance) is None:
            return {}
        ends = [(self.now + timedelta(seconds=each)).isoformat() for each in (-1, 0, 0.000001, 1, 30, 100)]
        entries = [
            {"until": "infinity"},
            {"until": ends[-1]},
            *({"until": end, "held_for": 1} for end in ends),
        ]
        queues = chance.sample(QUEUES, chance.choice((0, 0, 1, 1, 2)))
        return {"queue_pauses": Jsonb({queue: chance.choice(entries) for queue in queues})}

    def policy_edits(self) -> list[dict[str, Any]]:
        limits = 2 if "queue limits" in self.options else 0
        return [
            {"max_active": self.chance.choice((1, 2, 3, 5, 10, 2**31 - 1, 2**31 - 1))},
            {"share": self.pick("slots", "starts", "slots", "slots", "slots")},
            self.rate() | self.queue_rates({}, {"mail": SLOW}, {"default": FAST, "video": SLOW}),
            {"paused": self.pick("pauses", *[False] * 9, True)},
            {"paused_queues": Jsonb(self.pick("pauses", [], [], [], ["mail"], ["default", "video"]))},
            {"queue_caps": Jsonb(self.pick("queues", {}, {"mail": 1}, {"default": 2, "video": 3}))},
            *({"queue_limits": Jsonb(self.chance.choice(QUEUE_LIMITS))} for _ in range(limits)),
        ]

    def switch_recovery(self) -> None:
        if self.recoveries is not None:
            recovery = next(self.recoveries)
            self.claim_domain.options(lease_recovery=recovery)
            self.log.append(f"{recovery} recovery")

    def edit_policy(self) -> None:
        edit = self.chance.choice(self.policy_edits())
        self.claim_domain.options(**edit)
        self.log.append(f"policy {edit}")

    def edit_tenant(self) -> None:
        scope = self.chance.choice(self.scopes)
        edits = [
            {"max_active": self.chance.choice((None, None, 1, 2, 5, 20))},
            {"weight": self.pick("weights", 1, 2, 3, 10, 256)},
            {"paused": self.pick("pauses", False, False, True)},
            {"queue_caps": self.pick("queues", None, Jsonb({"mail": 3}), Jsonb({"default": 1, "video": 5}))},
            self.rate() | self.queue_rates({}, {"mail": FAST}, {"default": {"burst": 1}}),
        ]
        edit = {name: value for each in self.chance.sample(edits, 2) for name, value in each.items()}
        edit |= self.queue_pauses()
        self.claim_domain.options(scope, **edit)
        self.log.append(f"tenant {scope!r} {edit}")

    def regroup(self) -> None:
        """Give a tenant another parent or none. A parent stays one until its last member has left."""
        if "groups" not in self.options:
            return
        scope = self.chance.choice(self.scopes)
        if any(group == scope != member for member, group in self.groups.items()):
            return
        parents = [
            name for name in self.scopes[:3] if name != scope and self.groups.get(name) in (None, name)
        ]
        parent = self.chance.choice((None, *parents, *parents))
        for name in (scope,) if parent is None or self.groups.get(parent) == parent else (parent, scope):
            self.groups[name] = parent
            self.claim_domain.options(name, group_key=parent)
        self.log.append(f"parent of {scope!r} is {parent!r}")
