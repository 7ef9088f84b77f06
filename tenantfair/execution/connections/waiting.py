"""Lets a task wait for a session where it stands while the server is full, so that it repeats nothing.

The tasks of one process wait in line, and only the first asks the server. Each refusal costs the server a
process, which takes up a place for a moment.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Final, TypeVar

import psycopg

from tenantfair.claim.records import Lease
from tenantfair.db import sqlstates
from tenantfair.execution.control import CallControl, TaskInterrupted
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.telemetry.logs import EventLog
from tenantfair.utils.jitter import jittered

T = TypeVar("T")

log = EventLog(logging.getLogger("tenantfair.worker"))

PATIENCE_SECONDS: Final = 600.0
# A shorter wait for a turn or for a pool is usual, and is not logged.
QUIET_SECONDS: Final = 10.0
_PAUSE_SECONDS: Final = 0.5
# A server counts as full for this long after the last sign of it.
_FULL_SECONDS: Final = 2.0


@dataclass(slots=True)
class _Line:
    """The tasks that wait for one `target_of()`. It has no lock, because a task may be interrupted."""

    full_until: float = -math.inf
    reason: str = ""
    waiting: list[threading.Event] = field(default_factory=list)

    @property
    def is_full(self) -> bool:
        return time.monotonic() < self.full_until

    def leave(self, ticket: threading.Event) -> None:
        self.waiting.remove(ticket)
        for first in self.waiting[:1]:
            first.set()


_lines: Final[defaultdict[str, _Line]] = defaultdict(_Line)


def note_full(target: str, reason: str = "") -> None:
    """Make the next tasks pause before they connect, so that those of other processes get their chance."""
    line = _lines[target]
    line.full_until, line.reason = time.monotonic() + _FULL_SECONDS, reason


def log_once(lease: Lease, control: CallControl, alias: str, reason: str) -> None:
    """Log that the attempt waits for a connection, unless it has waited before."""
    if not control.has_waited:
        control.has_waited = True
        message = "Run %s waits for a connection to %r: %s"
        log.warning("connection_awaited", message, lease.run_id, alias, reason, **run_facts(lease))


def until_connected(
    connect: Callable[[], T],
    target: str,
    control: CallControl,
    *,
    seconds: float,
    goes_first: bool,
    is_timed: bool,
    on_wait: Callable[[str], None],
) -> T:
    """Return `connect()`, trying again for `seconds` while it is refused. Then raise the refusal.

    `on_wait` is given the server's words before each pause. Raises `TaskInterrupted` if the task is stopped
    meanwhile. One that was stopped before only cleans up, and does not wait. Its time limit rests, unless the
    wait `is_timed`.
    """
    give_up_at = -math.inf if control.is_asked else time.monotonic() + seconds
    ticket: threading.Event | None = None
    is_due = target not in _lines or not _lines[target].is_full
    with ExitStack() as stack:
        while True:
            if (is_last := time.monotonic() >= give_up_at) or is_due:
                try:
                    return connect()
                except psycopg.OperationalError as error:
                    if is_last or not sqlstates.is_refusal(error):
                        raise
                    note_full(target, " ".join(str(error).split()))
            line = _lines[target]
            if ticket is None:
                if not is_timed:
                    stack.enter_context(control.untimed())
                line.waiting.insert(0 if goes_first else len(line.waiting), ticket := threading.Event())
                stack.callback(line.leave, ticket)
            on_wait(line.reason)
            # It ends by itself at its limit: a task that has to be stopped costs its process.
            ticket.wait(min(jittered(_PAUSE_SECONDS, spread=0.5), _time_left(control)))
            ticket.clear()
            if control.is_asked or control.is_abandoned or _time_left(control) <= 0:
                raise TaskInterrupted
            is_due = line.waiting[0] is ticket or not line.is_full


def _time_left(control: CallControl) -> float:
    return control.deadline - control.now() if control.is_calling else math.inf
