"""The options of one worker, and its log."""

from __future__ import annotations

import logging
import math
import os
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

from tenantfair.conf import Pool, Settings, Share
from tenantfair.telemetry.logs import EventLog, naming_database
from tenantfair.worker.system.reserve_board import ReserveBoard

logger = logging.getLogger("tenantfair.worker")

# Enough for one full claim to run while a second is made and a third is stored.
_MOST_AHEAD: Final = 80
# With fewer threads, a default reserve would leave a third of the worker idle, or more.
_FEWEST_FOR_RESERVE: Final = 4
_MOST_AUTOMATIC_RESERVE: Final = 10
_THREADS_PER_SMALL_RESERVE: Final = 7


def worker_log(worker_id: str) -> EventLog:
    """Return a log whose records name the worker."""
    return EventLog(logger, worker_id=worker_id)


@dataclass(frozen=True, kw_only=True, slots=True)
class WorkerConfig:
    """Worker options, with defaults filled in from settings. Times are seconds."""

    settings: Settings
    # Each database has its own copy, with its alias here. The worker's own has the first of `aliases`.
    using: str
    aliases: tuple[str, ...]
    concurrency: int
    interval: float
    drain_timeout: float
    worker_id: str
    until_idle: bool
    max_tasks: int | None
    listen: bool
    health_file: Path | None
    metrics_address: tuple[str, int] | None
    on_event: Callable[..., None] | None = None
    queues: tuple[str, ...] | None = None
    # None stands for the setting. Only `reserve_under()` says how many threads that makes.
    reserve: int | None = None
    # How many threads were asked for, if Django's connection pool serves fewer.
    limited_from: int | None = None
    max_rss: int | None = None
    event_loop: bool = False
    # The process exists for this worker, and may be ended to stop a task.
    owns_process: bool = False
    # The process that replaces this one when it ends.
    supervisor_pid: int | None = None
    # When the first process of this command started, by `time.monotonic()`, which all processes share.
    began_at: float | None = None
    # Whether the command has other workers.
    has_siblings: bool = False
    # How many workers the command has, with this one and the reserve.
    command_size: int = 1
    pool: Pool = "threads"
    # After how many tasks a task process is replaced.
    process_max_tasks: int | None = None
    # Whether a change of code restarts the worker.
    reloads: bool = False
    # Both are set if the command's reserve has a process of its own.
    part: Literal["lender", "reserve"] | None = None
    board: ReserveBoard | None = None

    @property
    def has_supervisor(self) -> bool:
        """Whether a supervisor has started this process, and is still there."""
        return self.supervisor_pid == os.getppid()

    @property
    def has_several(self) -> bool:
        """Whether the worker serves more than one database."""
        return len(self.aliases) > 1

    @property
    def most_ahead(self) -> int:
        """How many leases may wait for a thread."""
        # Which database gets a thread is decided at the moment when it becomes free.
        if self.has_several:
            return 0
        # A lease that is lost with its machine counts as a start. Here the run would not get another.
        if self.settings.lease_recovery == "manual" or self.settings.max_attempts == 1:
            return 0
        return _MOST_AHEAD

    @property
    def most_leases(self) -> int:
        """The most leases on one database: a task and a deferred outcome per thread, and those ahead."""
        return 2 * self.concurrency + self.most_ahead

    @property
    def wanted_reserve(self) -> int | str | None:
        """The option `reserve`, or else the setting."""
        if self.reserve is not None:
            return self.reserve
        return self.settings.reserve if self.settings.has_tenants else 0

    def reserve_under(self, share: Share) -> int:
        """Return how many threads are not lent under `share`. One more thread never leaves fewer to lend."""
        threads, wanted = self.concurrency, self.wanted_reserve
        if share != "slots" or self.part == "lender":
            return 0
        if self.part == "reserve":
            return threads
        if isinstance(wanted, int):
            # The concurrency for which the number was chosen. `check_reserve()` refuses one that fills it.
            meant = max(self.limited_from or threads, 0 if self.reserve else self.settings.concurrency)
            return wanted if wanted >= meant else min(wanted, max(threads // 2, wanted * threads // meant))
        # An idle thread costs nothing, but a process pool is sized by the machine's cores and memory.
        if wanted is None or self.pool == "processes":
            return 0 if threads < _FEWEST_FOR_RESERVE else max(threads // 10, 1)
        kept = threads // 2 if wanted == "auto" else math.ceil(threads / _THREADS_PER_SMALL_RESERVE)
        return min(kept, threads - 1, _MOST_AUTOMATIC_RESERVE)

    def naming_database(self, alias: str | None = None) -> AbstractContextManager[None]:
        """Return a context in which this thread's log records name `alias`, by default `using`."""
        return naming_database(alias or self.using, in_message=self.has_several)
