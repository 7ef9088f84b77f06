"""The options of one worker."""

from __future__ import annotations

from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from tenantfair.conf import Settings
from tenantfair.telemetry.logs import naming_database


@dataclass(frozen=True, kw_only=True, slots=True)
class WorkerConfig:
    """Worker options, with defaults filled in from settings. Times are seconds."""

    settings: Settings
    # The database that a part of the worker is for; the first of `aliases` for the worker as a whole.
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
    queues: tuple[str, ...] | None = None
    reserve: int = 0
    max_rss: int | None = None
    # The process exists for this worker, and may be ended to stop a task.
    owns_process: bool = False
    # The process that replaces this one when it ends. Without one, the process replaces itself.
    supervisor_pid: int | None = None

    @property
    def has_several(self) -> bool:
        """Whether the worker serves more than one database."""
        return len(self.aliases) > 1

    def naming_database(self, alias: str | None = None) -> AbstractContextManager[None]:
        """Return a context in which this thread's log records name `alias`, by default `using`."""
        return naming_database(alias or self.using, in_message=self.has_several)
