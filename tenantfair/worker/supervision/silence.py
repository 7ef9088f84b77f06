"""Measures for how long a worker has given no sign of life, and whether it had a processor meanwhile."""

from __future__ import annotations

from typing import Final

from tenantfair.utils import process_table
from tenantfair.worker.system.lease_table import FROZEN_SECONDS

# One check counts for no more than this: if the whole machine has stood still, the worker is not frozen.
_LONGEST_STEP: Final = 0.5


class Silence:
    """The time since the sign of life at `alive_at`, as the supervisor's checks have seen it."""

    def __init__(self, pid: int, alive_at: float, now: float) -> None:
        self.alive_at = alive_at
        self.seconds = 0.0
        # The time that the worker has spent computing or sleeping, once the silence was long enough to look.
        self.unhindered_seconds = 0.0
        self._pid = pid
        self._checked_at = now
        self._cpu_time: float | None = None

    def go_on(self, now: float) -> None:
        """Count the time since the last check."""
        step, self._checked_at = min(now - self._checked_at, _LONGEST_STEP), now
        self.seconds += step
        if self.seconds <= FROZEN_SECONDS:
            return
        if process_table.is_stopped(self._pid):  # by a signal or a debugger
            self.seconds = self.unhindered_seconds = 0.0
            return
        before, self._cpu_time = self._cpu_time, process_table.cpu_time(self._pid)
        if not process_table.any_thread_wants_cpu(self._pid):
            self.unhindered_seconds += step
        elif before is not None and self._cpu_time is not None:
            self.unhindered_seconds += self._cpu_time - before
