"""Runs the real claim and the workers' real dispatchers in virtual time. No task is called."""

import math
import random
from collections import Counter, defaultdict
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import patch

from django.db import connection
from django.test import override_settings

from tenantfair import policy
from tenantfair.claim import claim_due
from tenantfair.worker.config import Position
from tenantfair.worker.system.shared_files import open_shared_file
from tests.support.claims import at, clear
from tests.support.worker_parts import DispatcherRig

ENDLESS = math.inf
# Time goes in steps of one second. Shares are measured once the first runs have ended.
SETTLED, END = 24, 72

_ENQUEUE = """
    INSERT INTO tenantfair_run (tenant_id, queue_name, task_path, wake_at)
    SELECT %s, %s, %s, %s + n * interval '1 millisecond' FROM generate_series(1, %s) AS n
"""
_FINISH = """
    UPDATE tenantfair_run
    SET status = 'completed', finished_at = %s, claim_token = NULL, claimed_at = NULL,
        tenant_admitted_at = NULL
    WHERE run_id = ANY (%s)
"""


class Work(NamedTuple):
    """Runs of one tenant that arrive together. Without a count, they are more than can ever start."""

    tenant: str
    queue: str = "default"
    seconds: float = 1
    arrival: int = 0
    count: int | None = None


class Flags(NamedTuple):
    """The options of one command that affect what it claims."""

    concurrency: int = 10
    reserve: int | None = None
    queues: tuple[str, ...] | None = None
    processes: int = 1
    reserve_process: bool = False


@dataclass(frozen=True)
class Limit:
    """A limit on a tenant or group, on a whole queue, or on each tenant in a queue."""

    of: str  # "tenant", "queue" or "each in queue"
    name: str
    cap: int | None = None
    per_minute: int | None = None
    burst: int = 1
    paused: bool = False


@dataclass(frozen=True)
class Scenario:
    work: tuple[Work, ...]
    workers: tuple[Flags, ...] = (Flags(),)
    limits: tuple[Limit, ...] = ()
    weights: dict[str, int] = field(default_factory=dict)
    parents: dict[str, str] = field(default_factory=dict)

    def owner(self, work):
        """Return the tenant whose share `work` uses: its own, or its parent's."""
        return self.parents.get(work.tenant, work.tenant)

    def weight(self, *owners):
        return sum(self.weights.get(owner, 1) for owner in owners)

    def applies(self, limit, work):
        return limit.name in ((work.tenant, self.owner(work)) if limit.of == "tenant" else (work.queue,))

    @property
    def threads(self):
        return sum(flags.concurrency * flags.processes for flags in self.workers)


class Run(NamedTuple):
    work: Work
    end: float
    worker: DispatcherRig
    held: object


class Simulation:
    """`shares` has the mean threads of each tenant, and `starts` the seconds at which each `Work` started."""

    def __init__(self, scenario):
        self.scenario, self.now = scenario, 0
        self.running, self.waiting = [], Counter()
        self.shares, self.starts = Counter(), defaultdict(list)
        self._chances = [random.Random(number) for number in range(len(scenario.work))]

    def seconds(self, end=END):
        """Yield after each second, when every worker has claimed all that it can."""
        clock = SimpleNamespace(monotonic=lambda: self.now, sleep=lambda _: None)
        with ExitStack() as stack:
            stack.enter_context(override_settings(TENANTFAIR=self._settings()))
            stack.enter_context(patch("tenantfair.claim.claim_due", self._claim_due))
            for module in ("services.dispatcher", "thread_pool"):
                stack.enter_context(patch(f"tenantfair.worker.{module}.time", clock))
            cursor = stack.enter_context(connection.cursor())
            self._set_up(cursor)
            self.workers = [each for flags in self.scenario.workers for each in command(flags, stack)]
            order = random.Random(0)
            for self.now in range(end):
                self._finish(cursor)
                self._enqueue(cursor, end)
                for worker in order.sample(self.workers, len(self.workers)):
                    self._poll(worker)
                # Within the second, a reserve that has let a lender go first claims, and the lenders notice.
                for part in ("reserve", "lender"):
                    for worker in (each for each in self.workers if each.context.config.part == part):
                        self._poll(worker)
                for run in self.running if self.now >= SETTLED else ():
                    self.shares[self.scenario.owner(run.work)] += 1 / (end - SETTLED)
                yield

    def _claim_due(self, *args, **options):
        return claim_due(*args, **options, now=at(self.now))

    def _settings(self):
        caps = {each.name: each.cap for each in self.scenario.limits if each.of == "each in queue"}
        return {
            "DEFAULT_MAX_ACTIVE_RUNS": 100,
            "SHARE": "slots",
            "LEASE_SECONDS": 3600,
            "QUEUE_CAPS": caps,
            "RESERVE_PROCESS": True,
        }

    def _set_up(self, cursor):
        scenario = self.scenario
        clear(cursor)
        for table in ("run", "partition", "policy", "nudge", "alarm", "roster", "cursor"):
            cursor.execute(f"VACUUM tenantfair_{table}")
        policy.synchronize()
        # In the order of their names, so that no option changes the order of the ring.
        for tenant in sorted({each.tenant for each in scenario.work}):
            policy.configure(tenant, weight=scenario.weight(tenant), parent=scenario.parents.get(tenant))
        for limit in scenario.limits:
            _apply(limit)

    def _enqueue(self, cursor, end):
        for number, work in enumerate(self.scenario.work):
            if work.arrival == self.now:
                count = work.count or self.scenario.threads * (2 + int(1.5 * end / work.seconds))
                self.waiting[work] += count
                cursor.execute(_ENQUEUE, [work.tenant, work.queue, str(number), at(-60), count])

    def _finish(self, cursor):
        ended = [run for run in self.running if run.end <= self.now]
        self.running = [run for run in self.running if run.end > self.now]
        if ended:
            cursor.execute(_FINISH, [at(self.now), [run.held.lease.run_id for run in ended]])
        for run in ended:
            run.worker.context.leases.end(run.held)
            run.worker.context.leases.drop(run.held)

    def _poll(self, worker):
        worker.dispatcher._claim_a_lap(check_first=False)
        worker.context.threads.release()
        while worker.live:
            number = int((held := worker.live.pop(0)).lease.task_path)
            work = self.scenario.work[number]
            # The lengths vary, or all runs would end together.
            end = self.now + work.seconds * self._chances[number].uniform(0.6, 1)
            self.running.append(Run(work, end, worker, held))
            self.waiting[work] -= 1
            self.starts[work].append(self.now)

    def may_be_held_back(self, work):
        """Return whether a limit can explain that `work` waits while its tenant has nothing running."""
        for limit in (each for each in self.scenario.limits if self.scenario.applies(each, work)):
            under = [each for each in self.scenario.work if self.scenario.applies(limit, each)]
            last = max((at for each in under for at in self.starts[each]), default=-math.inf)
            is_full = limit.of == "queue" and sum(run.work in under for run in self.running) == limit.cap
            if limit.paused or is_full or (limit.per_minute and self.now - last < 60 / limit.per_minute):
                return True
        return False


def command(flags, stack):
    """Return the workers that a supervisor starts for `flags`."""
    threads, reserve, queues, processes, is_split = flags
    start = partial(
        DispatcherRig, threads=threads, reserve=reserve, queues=queues, has_siblings=processes > 1
    )
    position = Position(stack.enter_context(open_shared_file()).fileno(), processes, is_reserve=False)
    workers = [start(position=position if is_split else None) for _ in range(processes)]
    if workers[0].context.config.part:
        workers.append(start(position=position._replace(is_reserve=True)))
    for worker in workers:
        worker.context.state._read_rates()
    return workers


def _apply(limit):
    rate = {"rate": f"{limit.per_minute}/m", "burst": limit.burst} if limit.per_minute else {}
    if limit.paused:
        (policy.pause if limit.of == "tenant" else policy.pause_queue)(limit.name)
    elif limit.of == "queue":
        policy.limit_queue(limit.name, cap=limit.cap, **rate)
    elif limit.of == "tenant" and rate:
        policy.configure(limit.name, **rate)
    elif limit.of == "tenant":
        policy.put_override(limit.name, limit.cap)


def simulate(scenario):
    simulation = Simulation(scenario)
    for _ in simulation.seconds():
        pass
    return simulation
