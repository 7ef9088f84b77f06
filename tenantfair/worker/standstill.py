"""Logs where the tasks are when none of them has moved for a minute, and the worker has no thread to lend."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from typing import Final

from tenantfair.execution.interrupting import in_thread
from tenantfair.execution.locations import UNKNOWN
from tenantfair.worker.context import Context
from tenantfair.worker.leases import HeldLease

_STANDSTILL_SECONDS: Final = 60.0
# How long task processes get to say where they are. One whose task holds the GIL cannot.
_ANSWER_SECONDS: Final = 5.0
_CHECK_SECONDS: Final = 0.05
_MOST_GROUPS: Final = 10


class Standstill:
    """Watches the runs of all databases of one worker."""

    def __init__(self) -> None:
        # The last end of a run and the reports of the others, and since when they have not changed.
        self._movement: object = None
        self._since = 0.0
        self._is_logged = False

    def check(self, contexts: Sequence[Context]) -> None:
        """Log a standstill that has lasted long enough, once. Return at once."""
        now = time.monotonic()
        if not contexts or all(map(_can_lend, contexts)):
            self._since = now
            return
        running = [held for context in contexts for held in context.leases.unconcluded()]
        reports = {held.lease.claim_token: held.monitor.meter.latest for held in running}
        movement = contexts[0].threads.pool.last_end, {key: each for key, each in reports.items() if each}
        if movement != self._movement:
            self._movement, self._since, self._is_logged = movement, now, False
        elif running and not self._is_logged and now - self._since >= _STANDSTILL_SECONDS:
            self._is_logged = True
            # A task that hangs may hold the lock of a log handler.
            in_thread(_log, contexts[0], running)


def _can_lend(context: Context) -> bool:
    pool = context.threads.pool
    # The reserve's process never lends.
    kept = 0 if context.config.part == "reserve" else context.threads.kept
    return pool.idle - pool.withheld > kept and not context.databases.is_stopped


def _log(context: Context, running: list[HeldLease]) -> None:
    for held in running:
        held.locate()
    deadline = time.monotonic() + _ANSWER_SECONDS
    while time.monotonic() < deadline and not all(held.location or held.ended for held in running):
        time.sleep(_CHECK_SECONDS)
    groups = Counter((held.lease.task_path, held.location or UNKNOWN) for held in running if not held.ended)
    shown = groups.most_common(_MOST_GROUPS)
    message = "Worker %s is at a standstill: %s"
    for (task, location), count in shown:
        where = f"{count} runs of {task} are" if count > 1 else f"1 run of {task} is"
        context.log.info("standstill", message, context.config.worker_id, f"{where} at {location}", task=task)
    if others := groups.total() - sum(count for _, count in shown):
        context.log.info("standstill", message, context.config.worker_id, f"runs at other places: {others}")
