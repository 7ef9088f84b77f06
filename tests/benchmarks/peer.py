"""One other product, by its module. Its methods run in a client of the Python that has its package."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from typing import Any
from urllib.parse import urlsplit

from tests.benchmarks.starts import Start, Starts, paced


@dataclass(frozen=True, slots=True)
class Peer:
    """`demands` are those of W1; in W2 it is asked for eight, or for one if it takes no more.

    With `has_worker` it takes part in W6.
    """

    name: str
    module: str
    demands: Sequence[int] = (1, 8, 32)
    options: Mapping[str, Any] = field(default_factory=dict)
    has_worker: bool = False

    def demands_of(self, workload: str) -> Sequence[int]:
        return self.demands if workload == "W1" else (min(8, max(self.demands)),)

    def seeder(self, url: str, groups: Sequence[tuple[str, int]]) -> Callable[[], None]:
        module = import_module(self.module)
        module.setup(_theirs(url))
        return lambda: module.seed(_theirs(url), groups, **self.options)

    def claimer(self, url: str, demand: int) -> Any:
        return import_module(self.module).claimer(_theirs(url), demand, **self.options)

    def filler(self, url: str, runs: int) -> Callable[[], float]:
        """What is returned enqueues `runs` by the product's bulk call, and returns how many a second."""
        module = import_module(self.module)
        module.setup(_theirs(url))

        def fill() -> float:
            start = time.perf_counter()
            module.enqueue(_theirs(url), runs, **self.options)
            return runs / (time.perf_counter() - start)

        return fill

    def enqueuer(self, url: str, number: int) -> Callable[[], list[float]]:
        enqueue = import_module(self.module).single(_theirs(url), **self.options)
        return lambda: paced(enqueue, number)

    def worker(self, url: str, places: int, stages: Sequence[int]) -> Callable[[], list[Start]]:
        """Start the product's worker, which is never told to stop: it ends with this process."""
        starts = Starts(stages)
        threading.Thread(
            target=import_module(self.module).worker,
            args=(_theirs(url), places, starts, threading.Event()),
            kwargs=self.options,
            daemon=True,
        ).start()
        return starts.next_stage


def _theirs(url: str) -> str:
    """Return the URL with its port among the parameters, where the modules and their drivers look for it."""
    parts = urlsplit(url)
    return parts._replace(netloc=f"{parts.username}@", query=f"{parts.query}&port={parts.port}").geturl()
