"""What the runtimes of one worker have in common."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import IO

from tenantfair.worker.executor import Executor
from tenantfair.worker.threads import ThreadPool


@dataclass(frozen=True, kw_only=True, slots=True)
class Shared:
    """The worker's threads, and the callbacks through which a runtime reaches `Runtimes`."""

    threads: ThreadPool
    executor: Executor
    report: Callable[..., None]
    is_busy: Callable[[], bool]
    on_idle: Callable[[str, float], None]
    on_unfit: Callable[[], None]
    on_stuck: Callable[[], None]
    # Called when a service thread has ended.
    on_ended: Callable[[], None]
    on_drain_request: Callable[[], None]
    # In this file one watchdog tells the others that it ends the worker.
    ending_file: IO[bytes] | None
