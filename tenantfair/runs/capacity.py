"""Decides from the workers' last reports whether a due run waits for a worker."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from tenantfair import databases
from tenantfair.core.reasons import WorkerCause
from tenantfair.models import WorkerStatus


class WorkerLoad(NamedTuple):
    """The queues that one worker serves (None: all), and how many of its threads are busy."""

    queues: frozenset[str] | None
    threads: int
    busy: int


@dataclass(frozen=True, slots=True)
class Capacity:
    """The workers that claim runs: those that are alive and not draining."""

    workers: tuple[WorkerLoad, ...]

    def serving(self, queue: str | None) -> list[WorkerLoad]:
        """Return the workers that serve `queue`, or all workers for None."""
        return [each for each in self.workers if queue is None or each.queues is None or queue in each.queues]

    def cause(self, queue: str | None) -> WorkerCause:
        """Return why a due run of `queue` waits if no limit holds it back."""
        workers = self.serving(queue)
        if not workers:
            return "no_worker"
        return "workers_full" if all(each.busy >= each.threads for each in workers) else "awaiting_turn"


def read_capacity(using: str | None = None) -> Capacity:
    """Return the workers that claim runs now, from one statement."""
    workers = WorkerStatus.objects.using(databases.get(using).alias).claiming()
    return Capacity(
        tuple(
            WorkerLoad(None if queues is None else frozenset(queues), threads, busy)
            for queues, threads, busy in workers.values_list("queues", "threads", "busy")
        )
    )
