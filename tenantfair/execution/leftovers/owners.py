"""Knows for which attempt each thread works."""

from __future__ import annotations

import math
import threading
from dataclasses import dataclass
from typing import Final

from tenantfair.execution.control import CallControl


@dataclass(eq=False, slots=True)
class Owner:
    """An attempt, as the owner of what it starts. It remains the owner of threads that outlive it."""

    control: CallControl
    thread: int
    # By `time.monotonic()`.
    ended_at: float = math.inf
    # Its processes were killed because the worker's process is ending.
    is_cut_off: bool = False

    @property
    def has_ended(self) -> bool:
        """Whether the attempt has ended."""
        return self.ended_at < math.inf


@dataclass(frozen=True, eq=False, slots=True)
class Helper:
    """The work of another thread: the whole life of `thread`, or one job of a thread pool if that is None.

    A job has no owner if it was submitted outside an attempt.
    """

    owner: Owner | None
    thread: threading.Thread | None = None


# Both by the thread's identifier. A thread-local would make each task's thread count as used.
running: Final[dict[int, Owner]] = {}
helpers: Final[dict[int, Helper]] = {}


def current() -> Owner | None:
    """Return the attempt for which this thread works.

    What happens before and after the call, such as the import of the task's module, belongs to no attempt.
    """
    thread = threading.get_ident()
    if (owner := running.get(thread)) is not None:
        return None if owner.control.thread is None else owner
    helper = helpers.get(thread)
    return None if helper is None else helper.owner
