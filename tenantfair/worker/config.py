"""The options of one worker."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from tenantfair.conf import Settings


@dataclass(frozen=True, kw_only=True, slots=True)
class WorkerConfig:
    """Worker options, with defaults filled in from settings. Times are seconds."""

    settings: Settings
    using: str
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
