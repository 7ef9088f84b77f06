"""Hands jobs to task threads in order, and wakes only as many threads as keep the interpreter busy.

Threads that are awake together pass the GIL around at every query, which can cost a short task more than its
own work. So each running job has a *load*: the part of its time for which it is expected to use the CPU.
While the loads fill the interpreter, the next job is left to the first thread that ends its own. Tasks that
mostly wait, as for a distant database, have little load, and many of them run at once.

A load is only a forecast, so one idle thread watches the queue. If that stands still for two milliseconds
longer than expected, it takes the next job. If it then stands still again, all jobs get threads.

Only one thread is woken at a time. It takes a job, and wakes the next thread if there is room for more.
"""

from __future__ import annotations

import queue
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

T = TypeVar("T")

_PATIENCE_SECONDS: Final = 0.002
# No job waits for a task that computes for longer, or for a job that has lasted `_LONG_SECONDS`.
_SHORT_SECONDS: Final = 0.003
_LONG_SECONDS: Final = 0.02
# The threads that claim runs and store outcomes need the rest of the interpreter.
_FULL_LOAD: Final = 0.8
# How much longer than its quickest runs a task may take on average, before that counts as its own waiting.
_CONTENTION: Final = 2.5
_MOST_TASKS: Final = 1000


@dataclass(slots=True)
class _Forecast:
    """Moving averages of the runs of one task."""

    cpu_seconds: float = 0.0
    seconds: float = 0.0
    # The load of its quickest runs. The others have also waited for the GIL, which more threads make worse.
    peak: float = 0.0

    def note(self, cpu_seconds: float, seconds: float) -> None:
        self.cpu_seconds += (cpu_seconds - self.cpu_seconds) / 8
        self.seconds += (seconds - self.seconds) / 8
        load = cpu_seconds / seconds if seconds else 0.0
        self.peak += (load - self.peak) / (2 if load > self.peak else 32)

    @property
    def load(self) -> float:
        if not self.seconds or self.cpu_seconds >= _SHORT_SECONDS:
            return 0.0
        return min(self.peak, _CONTENTION * self.cpu_seconds / self.seconds)


class JobQueue(Generic[T]):
    """The jobs that no thread has taken yet. Each needs an idle thread. Any thread may call it."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        # Oldest first, each with the path of its task.
        self._jobs: deque[tuple[T, str]] = deque()
        self._forecasts: dict[str, _Forecast] = {}
        # By thread, oldest first: when its job began, and that job's load.
        self._running: dict[int, tuple[float, float]] = {}
        # When the queue counts as standing still, and how often it has since a job last ended.
        self._due_at = 0.0
        self._stalls = 0
        # What an idle thread receives: True to look for a job, False to end.
        self._calls: queue.SimpleQueue[bool] = queue.SimpleQueue()
        # Whether a thread has been woken and has not yet looked for a job.
        self._is_called = False
        self._watcher: int | None = None

    def add(self, job: T, task_path: str) -> None:
        """Add a job, which is expected to be like the last ones of its task."""
        with self._lock:
            self._jobs.append((job, task_path))
            self._call()

    def take(self, thread: int) -> T | None:
        """Wait for a job for the thread with this number, whose last one has ended. None tells it to end."""
        while True:
            seconds = None
            with self._lock:
                self._running.pop(thread, None)
                if self._watcher == thread:
                    self._watcher = None
                if self._jobs:
                    if self._has_room():
                        return self._pop(thread)
                    if (left := self._due_at - self._clock()) <= 0:
                        self._stalls += 1
                        del self._running[next(iter(self._running))]  # the oldest job gives up its place
                        return self._pop(thread)
                    if self._watcher is None:
                        self._watcher, seconds = thread, left
            with suppress(queue.Empty):
                if not self._calls.get(timeout=seconds):
                    return None
                self._is_called = False

    def note_run(self, task_path: str, cpu_seconds: float, seconds: float) -> None:
        """Note that a job has ended after `seconds`, of which its thread has computed for `cpu_seconds`."""
        with self._lock:
            self._stalls = 0
            if task_path not in self._forecasts:
                if len(self._forecasts) >= _MOST_TASKS:  # a run may name any path
                    self._forecasts.clear()
                self._forecasts[task_path] = _Forecast()
            self._forecasts[task_path].note(cpu_seconds, seconds)

    def take_all(self) -> list[T]:
        with self._lock:
            jobs = [job for job, _ in self._jobs]
            self._jobs.clear()
        return jobs

    def end_thread(self) -> None:
        """Tell one thread to end once it is idle."""
        self._calls.put(False)

    def _has_room(self) -> bool:
        since = self._clock() - _LONG_SECONDS
        while self._running and self._running[oldest := next(iter(self._running))][0] < since:
            del self._running[oldest]
        return self._stalls > 1 or sum(load for _, load in self._running.values()) < _FULL_LOAD

    def _pop(self, thread: int) -> T:
        job, task_path = self._jobs.popleft()
        now, forecast = self._clock(), self._forecasts.get(task_path) or _Forecast()
        if load := forecast.load:
            self._running[thread] = now, load
        self._due_at = now + min(forecast.seconds, _SHORT_SECONDS) + _PATIENCE_SECONDS
        self._call()
        return job

    def _call(self) -> None:
        """Wake a thread to take the next job or to watch it, unless one has been woken already."""
        if self._jobs and not self._is_called and (self._watcher is None or self._has_room()):
            self._is_called = True
            self._calls.put(True)
