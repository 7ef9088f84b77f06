"""Decides from the workers' last reports whether a due run waits for a worker."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from django.db.models import Subquery

from tenantfair import databases
from tenantfair.core.reasons import WorkerCause
from tenantfair.db import Database, plans
from tenantfair.models import Policy, WorkerStatus


class WorkerLoad(NamedTuple):
    """The queues that one worker serves (None: all), and how many of its threads are busy."""

    queues: frozenset[str] | None
    threads: int
    busy: int
    reserve: int = 0
    # The tenants that its reserve is kept from, as far as `Capacity.for_tenants()` was asked.
    borrowers: frozenset[str] = frozenset()
    # Its queues with a rate. The claim may keep a further thread from borrowers for each one's next token.
    rated_queues: int = 0
    worker_id: str = ""
    # The id of each run that waits for the full server of another database, with that database's alias.
    awaited: tuple[tuple[str, str], ...] = ()

    @property
    def kept(self) -> int:
        """The most threads that it does not lend."""
        return self.reserve + self.rated_queues

    def is_full_for(self, scope_key: str | None) -> bool:
        """Return whether the worker has no free thread that this tenant may have."""
        return self.busy + (self.kept if scope_key in self.borrowers else 0) >= self.threads


@dataclass(frozen=True, slots=True)
class Capacity:
    """The workers that claim runs: those that are alive and not draining."""

    workers: tuple[WorkerLoad, ...]

    def serving(self, queue: str | None) -> list[WorkerLoad]:
        """Return the workers that serve `queue`, or all workers for None."""
        return [each for each in self.workers if queue is None or each.queues is None or queue in each.queues]

    def unreserved(self, queue: str | None) -> int:
        """Return how many threads the workers of `queue` have outside their reserves."""
        return sum(each.threads - each.reserve for each in self.serving(queue))

    @property
    def idle_reserve(self) -> int:
        """How many of the workers' free threads are reserved."""
        return sum(min(each.reserve, max(each.threads - each.busy, 0)) for each in self.workers)

    def awaited(self, queue: str | None = None) -> dict[str, str]:
        """Return by run id the other databases whose full servers the workers of `queue` wait for."""
        return dict(pair for each in self.serving(queue) for pair in each.awaited)

    def shares_workers(self, queue: str | None, other: str) -> bool:
        """Return whether a worker of `queue` also serves `other`."""
        return any(each.queues is None or other in each.queues for each in self.serving(queue))

    def leaves_out(self, queue: str | None) -> bool:
        """Return whether there are workers, and none of them serves `queue`."""
        return bool(self.workers) and not self.serving(queue)

    def for_tenants(self, scope_keys: Iterable[str], database: Database) -> Capacity:
        """Add which of these tenants are borrowers. It reads nothing while workers have threads to lend."""
        keys, found = list(scope_keys), {}
        for each in self.workers:
            if each.kept and each.busy + each.kept >= each.threads and each.queues not in found:
                params = {"scope_keys": keys, "queues": each.queues and sorted(each.queues)}
                with plans.index_scans_only(database.alias):
                    found[each.queues] = frozenset(key for (key,) in database.rows("borrowers", params))
        return Capacity(
            tuple(each._replace(borrowers=found.get(each.queues, frozenset())) for each in self.workers)
        )

    def cause(self, queue: str | None, scope_key: str | None = None) -> WorkerCause:
        """Return why a due run of `queue` waits if no limit holds it back."""
        workers = self.serving(queue)
        if not workers:
            return "no_worker"
        return "workers_full" if all(each.is_full_for(scope_key) for each in workers) else "awaiting_turn"


def read_capacity(using: str | None = None) -> Capacity:
    """Return the workers that claim runs now, from one statement."""
    workers = WorkerStatus.objects.using(databases.get(using).alias).claiming()
    limits = Subquery(Policy.objects.filter(pk=1, share="slots").values("queue_limits"))
    loads = []
    for worker_id, names, threads, busy, reserve, limited, awaited in workers.values_list(
        "worker_id", "queues", "threads", "busy", "reserve", limits, "awaited"
    ):
        queues = None if names is None else frozenset(names)
        rated = {name for name, limit in (limited or {}).items() if "rate" in limit}
        count = len(rated & (queues or rated))
        load = WorkerLoad(queues, threads, busy, reserve, rated_queues=count, worker_id=worker_id)
        loads.append(load._replace(awaited=tuple((awaited or {}).items())))
    return Capacity(tuple(loads))
