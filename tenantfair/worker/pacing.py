"""Decides when a job gets a thread, and when outcomes are stored. It changes nothing, so tables can test it.

Threads that are awake together pass the GIL around at every query, which can cost a task more than its own
work. So each running job has a *load*: the part of its time for which it is expected to hold the GIL. While
the loads fill the interpreter, the next job is left to the first thread that ends its own. Tasks that mostly
wait, as for a distant database, have little load, and many of them run at once. No job waits for
one that is much longer than itself, because it would lose more time than it can save.

Most of the cost of storing outcomes and of claiming is fixed. So outcomes wait for a fuller batch while the
threads have enough work in hand, and the claim that follows them is fuller too.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container
from typing import Final, NamedTuple

# No task starts later than this after its claim.
LONGEST_WAIT_SECONDS: Final = 0.2
# No outcome waits longer than this for a fuller batch.
LONGEST_FILL_SECONDS: Final = LONGEST_WAIT_SECONDS / 2
# As many as one claim can grant to different tenants.
FULL_BATCH: Final = 32
# How long another thread may keep a job from the GIL, however short the job is.
_SLACK_SECONDS: Final = 0.002
# The threads that claim runs and store outcomes need the rest of the interpreter.
_FULL_LOAD: Final = 0.8
# How much longer than its quickest runs a task may take on average, before that counts as its own waiting.
_CONTENTION: Final = 2.5
# A process that keeps this many processors busy does most of its computing without the GIL.
_PARALLEL: Final = 1.7
# If more jobs than this have become overdue since the last one ended, the forecasts no longer hold.
_MOST_OVERDUE: Final = 2
# A job waits only for jobs that are at most this many times as long as it is.
_MUCH_LONGER: Final = 8
# Storing a batch and claiming again take about this many times as long as a claim.
_REFILL: Final = 2


class Forecast(NamedTuple):
    """Moving averages of the runs of one task."""

    cpu_seconds: float = 0.0
    # What all threads of the process have computed during a run.
    process_seconds: float = 0.0
    seconds: float = 0.0
    # The load of its quickest runs. The others have also waited for the GIL, which more threads make worse.
    peak: float = 0.0

    def after(self, cpu_seconds: float, process_seconds: float, seconds: float) -> Forecast:
        """Return the forecast that includes one more run."""
        load = cpu_seconds / seconds if seconds else 0.0
        return Forecast(
            self.cpu_seconds + (cpu_seconds - self.cpu_seconds) / 8,
            self.process_seconds + (process_seconds - self.process_seconds) / 8,
            self.seconds + (seconds - self.seconds) / 8,
            self.peak + (load - self.peak) / (2 if load > self.peak else 32),
        )

    @property
    def may_be_parallel(self) -> bool:
        """Whether it computes for long enough to do so without the GIL. Else `process_seconds` is unused."""
        return self.cpu_seconds >= _SLACK_SECONDS

    @property
    def load(self) -> float:
        if not self.seconds:
            return 0.0
        load = min(self.peak, _CONTENTION * self.cpu_seconds / self.seconds)
        if not self.may_be_parallel:
            return load
        # It may compute in native code, without the GIL. Only a second thread beside it can show that.
        return 0.0 if self.process_seconds > _PARALLEL * self.seconds else min(load, 0.9 * _FULL_LOAD)

    @property
    def patience(self) -> float:
        """For how long a run counts as a load. After that it is *overdue*, and holds up no other job."""
        return 2 * self.seconds + _SLACK_SECONDS


class Running(NamedTuple):
    """A job that has a thread and a load."""

    overdue_at: float
    load: float


class Queued(NamedTuple):
    """The jobs that wait for a thread, the CPU time that they are expected to need, and their databases."""

    jobs: int = 0
    seconds: float = 0.0
    aliases: Container[str] = ()


def wait_for_thread(
    now: float, running: Collection[Running], *, ended_at: float, claimed_at: float, patience: float
) -> float:
    """Return the seconds for which the next job waits, unless another ends first. 0 gives it a thread now.

    `ended_at` is when the last job has ended, and `claimed_at` when this one was claimed. `patience` is that
    of its own forecast.
    """
    # A patience is twice a job's length, so a job beyond this would outlast the longest wait.
    horizon = now + min(_MUCH_LONGER * patience, 2 * LONGEST_WAIT_SECONDS)
    load, overdue, until = 0.0, 0, claimed_at + LONGEST_WAIT_SECONDS
    for job in running:
        if job.overdue_at > horizon:
            continue
        if job.overdue_at > now:
            load, until = load + job.load, min(until, job.overdue_at)
        elif job.overdue_at > ended_at:
            overdue += 1
    return 0.0 if load < _FULL_LOAD or overdue > _MOST_OVERDUE else max(until - now, 0.0)


def is_quiet(*, own_jobs: int, jobs: int, tenants: int, waited: float, oldest_waited: float) -> bool:
    """Return whether a new job is a quiet tenant's beside a flood. Neither it nor its outcome waits for that.

    `jobs` of `tenants` wait for threads, and `own_jobs` of them are its tenant's. The other two arguments
    are for how long its run, and that of the oldest job, had been due at their claims.
    """
    is_flood_of_few = jobs > 2 * tenants
    return not own_jobs and (is_flood_of_few or waited < LONGEST_WAIT_SECONDS < oldest_waited)


def wait_for_batch(
    *, using: str, outcomes: int, is_urgent: bool, leases_ahead: int, queued: Queued, claim_seconds: float
) -> float:
    """Return the seconds for which `outcomes` may wait for more. 0 means that they are stored now.

    The work in hand is the leases that were claimed ahead, and the jobs that wait for a thread. It should
    last until the batch is stored and the next claim has returned. But a third of the jobs has to do for
    that: on a busy machine claims are slow, and smaller batches would only make it busier. Only the jobs of
    the database `using` can fill its batch.
    """
    if is_urgent or outcomes >= FULL_BATCH or not (leases_ahead or using in queued.aliases):
        return 0.0
    refill = _REFILL * claim_seconds if outcomes >= 2 * queued.jobs else 0.0
    spare = math.inf if leases_ahead else queued.seconds - refill
    return min(max(spare, 0.0), LONGEST_FILL_SECONDS)
