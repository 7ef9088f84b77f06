"""The pace of W6's single enqueues, and when another product's runs start.

Imports nothing but the standard library: it runs in the Python that has the other products.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

# The slowest product drains for half a minute on a busy machine.
LONGEST_SECONDS = 120

_APART_SECONDS = 0.1


@dataclass(frozen=True, slots=True)
class Start:
    """Times are the machine's clock; `enqueued_at` is read just before a single enqueue, and else 0."""

    at: float
    enqueued_at: float


class Starts:
    """What another product's task calls as it starts. Each of `stages` is a number of starts to wait for."""

    def __init__(self, stages: Sequence[int]) -> None:
        self._stages = list(stages)
        self._seen: list[Start] = []
        self._reached = threading.Event()

    def __call__(self, enqueued_at: float) -> None:
        self._seen.append(Start(time.time(), enqueued_at))
        if self._stages and len(self._seen) >= self._stages[0]:
            self._reached.set()

    def next_stage(self) -> list[Start]:
        """Wait for the starts of a stage and return them; none of the next may come before that."""
        if not self._reached.wait(LONGEST_SECONDS):
            raise TimeoutError(f"{len(self._seen):,} of {self._stages[0]:,} runs had started")
        seen, self._seen = self._seen, []
        self._stages.pop(0)
        self._reached.clear()
        return seen


def paced(enqueue: Callable[[float], object], number: int) -> list[float]:
    """Call `enqueue` with the time, at the workload's fixed distance; return the seconds that each took."""
    taken = []
    for _ in range(number):
        start = time.perf_counter()
        enqueue(time.time())
        taken.append(time.perf_counter() - start)
        # The pause is the workload: each enqueue is to meet a worker that has gone to sleep.
        time.sleep(max(0.0, _APART_SECONDS - taken[-1]))
    return taken
