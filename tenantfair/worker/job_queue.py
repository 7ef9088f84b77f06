"""Hands jobs to task threads in order, and wakes only as many threads as `pacing` allows.

A load is only a forecast, so one idle thread watches the queue, and takes the next job if that has waited for
long enough. Only one thread is woken at a time. It takes a job, and wakes the next thread if there is room
for more.
"""

from __future__ import annotations

import bisect
import math
import queue
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Hashable
from contextlib import suppress
from typing import Final, Generic, NamedTuple, TypeVar

from tenantfair.worker import pacing

T = TypeVar("T")

_MOST_TASKS: Final = 1000
_UNKNOWN: Final = pacing.Forecast()


class Facts(NamedTuple):
    """What decides how long a job waits."""

    task_path: str
    # The alias of its database, and its tenant there.
    tenant: tuple[str, Hashable]
    # By `time.monotonic()`.
    claimed_at: float
    # For how long its run had been due at the claim.
    waited: float


class JobQueue(Generic[T]):
    """The jobs that no thread has taken yet. Each needs an idle thread. Any thread may call it."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        # In the order of their claims. Quiet tenants' jobs are apart, because they do not wait.
        self._jobs: deque[tuple[T, Facts, pacing.Forecast]] = deque()
        self._quiet: deque[T] = deque()
        self._by_tenant: Counter[Hashable] = Counter()
        self._by_alias: Counter[str] = Counter()
        self._latest_claim = -math.inf
        # The CPU time that the jobs which wait are expected to need.
        self._seconds = 0.0
        self._forecasts: dict[str, pacing.Forecast] = {}
        # By thread.
        self._running: dict[int, pacing.Running] = {}
        self._ended_at = clock()
        # What an idle thread receives: True to look for a job, False to end.
        self._calls: queue.SimpleQueue[bool] = queue.SimpleQueue()
        # Whether a thread has been woken and has not yet looked for a job.
        self._is_called = False
        self._watcher: int | None = None

    def forecast(self, task_path: str) -> pacing.Forecast:
        return self._forecasts.get(task_path, _UNKNOWN)

    def queued(self) -> pacing.Queued:
        return pacing.Queued(len(self._jobs), self._seconds, self._by_alias)

    def add(self, job: T, facts: Facts) -> bool:
        """Add a job, which is expected to be like the last ones of its task. Return whether it is quiet."""
        with self._lock:
            forecast = self.forecast(facts.task_path)
            if is_quiet := bool(self._jobs) and self._is_quiet(facts, forecast):
                self._quiet.append(job)
            else:
                self._push(job, facts, forecast)
            self._call()
        return is_quiet

    def take(self, thread: int) -> T | None:
        """Wait for a job for the thread with this number, whose last one has ended. None tells it to end."""
        while True:
            seconds = None
            with self._lock:
                self._running.pop(thread, None)
                if self._watcher == thread:
                    self._watcher = None
                if self._quiet or (self._jobs and not (left := self._wait_for_thread())):
                    job = self._quiet.popleft() if self._quiet else self._pop(thread)
                    self._call()
                    return job
                if self._jobs and self._watcher is None:
                    self._watcher, seconds = thread, left
            with suppress(queue.Empty):
                if not self._calls.get(timeout=seconds):
                    return None
                self._is_called = False

    def note_run(self, task_path: str, cpu_seconds: float, process_seconds: float, seconds: float) -> None:
        """Note that a job has ended after `seconds`, with the CPU time of its thread and of the process."""
        with self._lock:
            self._ended_at = self._clock()
            if len(self._forecasts) >= _MOST_TASKS and task_path not in self._forecasts:
                self._forecasts.clear()  # a run may name any path
            forecast = self.forecast(task_path)
            self._forecasts[task_path] = forecast.after(cpu_seconds, process_seconds, seconds)

    def take_all(self) -> list[T]:
        with self._lock:
            jobs = [*self._quiet, *(job for job, _, _ in self._jobs)]
            self._quiet.clear()
            self._jobs.clear()
            self._by_tenant.clear()
            self._by_alias.clear()
            self._seconds = 0.0
        return jobs

    def end_thread(self) -> None:
        """Tell one thread to end once it is idle."""
        self._calls.put(False)

    def _is_quiet(self, facts: Facts, forecast: pacing.Forecast) -> bool:
        own_jobs = self._by_tenant[facts.tenant]
        if pacing.is_quiet(
            own_jobs=own_jobs,
            jobs=len(self._jobs),
            tenants=len(self._by_tenant),
            waited=facts.waited,
            oldest_waited=self._jobs[0][1].waited,
        ):
            return True
        # It also passes other tenants' jobs if those wait for jobs that are much longer than itself.
        return not own_jobs and not self._wait_of(facts, forecast) and self._wait_for_thread() > 0

    def _wait_for_thread(self) -> float:
        _, facts, forecast = self._jobs[0]
        return self._wait_of(facts, forecast)

    def _wait_of(self, facts: Facts, forecast: pacing.Forecast) -> float:
        return pacing.wait_for_thread(
            self._clock(),
            self._running.values(),
            ended_at=self._ended_at,
            claimed_at=facts.claimed_at,
            patience=forecast.patience,
        )

    def _push(self, job: T, facts: Facts, forecast: pacing.Forecast) -> None:
        if facts.claimed_at >= self._latest_claim:
            self._latest_claim = facts.claimed_at
            self._jobs.append((job, facts, forecast))
        else:
            # Another database has claimed it ahead. Its time may be up before the watcher looks again.
            bisect.insort(self._jobs, (job, facts, forecast), key=lambda each: each[1].claimed_at)
            self._watcher = None
        self._by_tenant[facts.tenant] += 1
        self._by_alias[facts.tenant[0]] += 1
        self._seconds += forecast.cpu_seconds

    def _pop(self, thread: int) -> T:
        job, facts, forecast = self._jobs.popleft()
        _count_down(self._by_tenant, facts.tenant)
        _count_down(self._by_alias, facts.tenant[0])
        self._seconds = self._seconds - forecast.cpu_seconds if self._jobs else 0.0
        forecast = self.forecast(facts.task_path)
        if load := forecast.load:
            self._running[thread] = pacing.Running(self._clock() + forecast.patience, load)
        return job

    def _call(self) -> None:
        """Wake a thread to take the next job or to watch it, unless one has been woken already."""
        if self._is_called:
            return
        if self._quiet or (self._jobs and (self._watcher is None or not self._wait_for_thread())):
            self._is_called = True
            self._calls.put(True)


def _count_down(counter: Counter[T], key: T) -> None:
    counter[key] -= 1
    if not counter[key]:
        del counter[key]
