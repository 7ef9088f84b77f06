"""The options of one worker, and its log."""

from __future__ import annotations

import logging
import math
import os
import secrets
import socket
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Final, Literal, NamedTuple

from tenantfair import databases, frameworks
from tenantfair.claim.claiming import validate_queues, validate_reserve
from tenantfair.conf import get_settings
from tenantfair.conf.values import Pool, Settings, Share
from tenantfair.core import values
from tenantfair.core.task_options import Seconds
from tenantfair.telemetry.logs import EventLog, naming_database
from tenantfair.worker.system.reserve_board import ReserveBoard

logger = logging.getLogger("tenantfair.worker")

# Enough for one full claim to run while a second is made and a third is stored.
_MOST_AHEAD: Final = 80
# With fewer processes, a default reserve would leave a third of the pool idle, or more.
_FEWEST_FOR_RESERVE: Final = 4
_MOST_AUTOMATIC_RESERVE: Final = 10
_THREADS_PER_SMALL_RESERVE: Final = 7


def worker_log(worker_id: str) -> EventLog:
    return EventLog(logger, worker_id=worker_id)


def default_worker_id() -> str:
    """Return `host:pid:random`, at most the 63 bytes that PostgreSQL keeps of an application's name."""
    host = socket.gethostname().encode("ascii", "replace").decode()
    tail = f":{os.getpid()}:{secrets.token_hex(2)}"
    return host[: 63 - len(tail)] + tail


class Position(NamedTuple):
    """A worker's position under its supervisor: the board's descriptor, `--processes`, and its own job."""

    board: int
    processes: int | None
    is_reserve: bool


@dataclass(frozen=True, kw_only=True)
class WorkerOptions:
    """The arguments of `Worker`. Where there is a setting, None stands for it."""

    using: str | Iterable[str] | None = None
    concurrency: int | None = None
    interval: Seconds | None = None
    drain_timeout: Seconds | None = None
    worker_id: str | None = None
    until_idle: bool = False
    max_tasks: int | None = None
    listen: bool | None = None
    health_file: Path | None = None
    metrics_address: tuple[str, int] | None = None
    on_event: Callable[..., None] | None = None
    queues: Iterable[str] | None = None
    reserve: int | None = None
    max_rss: int | None = None
    event_loop: bool | None = None
    # The rest is for the command. The process exists for this worker, and may be ended to stop a task.
    owns_process: bool = False
    # The process that replaces this one when it ends.
    supervisor_pid: int | None = None
    # When the first process of this command started, by `time.monotonic()`, which all processes share.
    began_at: float | None = None
    # Whether the command has other workers.
    has_siblings: bool = False
    pool: Pool = "threads"
    # After how many tasks a task process is replaced.
    process_max_tasks: int | None = None
    # Whether a change of code restarts the worker.
    reloads: bool = False
    position: Position | None = field(default=None, compare=False)

    def resolved(self) -> WorkerConfig:
        """Check these options, and fill in the settings."""
        settings, queues = get_settings(), validate_queues(self.queues)
        given = [self.using] if isinstance(self.using, str) else list(self.using or ())
        aliases = tuple(dict.fromkeys(map(databases.known, filter(None, given)))) or settings.aliases
        filled = {
            "using": aliases[0],
            "concurrency": self.concurrency or frameworks.default_concurrency(self.pool),
            "interval": _seconds(self.interval, settings.poll_interval, "interval"),
            "drain_timeout": _seconds(self.drain_timeout, settings.drain_timeout, "drain_timeout"),
            "worker_id": self.worker_id or default_worker_id(),
            "listen": settings.listen if self.listen is None else self.listen,
            "queues": None if queues is None else tuple(sorted(set(queues))),
            "reserve": None if self.reserve is None else validate_reserve(self.reserve),
            "event_loop": settings.event_loop if self.event_loop is None else self.event_loop,
        }
        return WorkerConfig(settings=settings, aliases=aliases, **vars(self) | filled)


def _seconds(value: Seconds | None, default: float, what: str) -> float:
    if value is None:
        return default
    return values.seconds(value, what=what) if isinstance(value, timedelta | str) else value


@dataclass(frozen=True, kw_only=True)
class WorkerConfig(WorkerOptions):
    """The options in force, with narrower types. Times are seconds."""

    settings: Settings
    aliases: tuple[str, ...]
    # Each database has its own copy, with its alias here. The worker's own has the first of `aliases`.
    using: str
    concurrency: int
    interval: float
    drain_timeout: float
    worker_id: str
    listen: bool
    queues: tuple[str, ...] | None
    event_loop: bool
    # How many threads were asked for, if Django's connection pool serves fewer.
    limited_from: int | None = None
    # How many workers the command has, with this one and the reserve.
    command_size: int = 1
    # Both are set if the command's reserve has a process of its own.
    part: Literal["lender", "reserve"] | None = None
    board: ReserveBoard | None = None

    @property
    def has_supervisor(self) -> bool:
        """Whether a supervisor has started this process, and is still there."""
        return self.supervisor_pid == os.getppid()

    @property
    def has_several(self) -> bool:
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
    def wanted_reserve(self) -> int | str:
        setting = self.settings.reserve if self.settings.has_tenants else 0
        return setting if self.reserve is None else self.reserve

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
        if self.pool == "processes":
            return 0 if threads < _FEWEST_FOR_RESERVE else max(threads // 10, 1)
        return min(math.ceil(threads / _THREADS_PER_SMALL_RESERVE), threads - 1, _MOST_AUTOMATIC_RESERVE)

    def naming_database(self, alias: str | None = None) -> AbstractContextManager[None]:
        """Return a context in which this thread's log records name `alias`, by default `using`."""
        return naming_database(alias or self.using, in_message=self.has_several)
