"""Knows for which attempt each thread works."""

from __future__ import annotations

import math
import threading
from collections.abc import Hashable
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final

from tenantfair.execution.control import CallControl


@dataclass(eq=False, slots=True)
class Owner:
    """An attempt, as the owner of what it starts. It remains the owner of threads that outlive it."""

    control: CallControl
    # In `running`: its thread's identifier, or `control` on a shared event loop.
    key: Hashable
    # By `time.monotonic()`.
    ended_at: float = math.inf
    # Its processes were killed because the worker's process is ending.
    is_cut_off: bool = False
    # What it has submitted to thread pools, until that is done.
    jobs: set[Future[Any]] = field(default_factory=set)

    @property
    def has_ended(self) -> bool:
        return self.ended_at < math.inf


@dataclass(frozen=True, eq=False, slots=True)
class Helper:
    """The work of another thread: the whole life of `thread`, or one job of a thread pool if that is None.

    A job has no owner if it was submitted outside an attempt.
    """

    owner: Owner | None
    thread: threading.Thread | None = None


# By the thread's identifier. A thread-local would make each task's thread count as used.
running: Final[dict[Hashable, Owner]] = {}
helpers: Final[dict[int, Helper]] = {}
# Set during a call on a shared event loop, whose thread works for many attempts.
awaited: Final[ContextVar[Owner | None]] = ContextVar("tenantfair_owner", default=None)


def current() -> Owner | None:
    """Return the attempt for which this thread works.

    What happens before and after the call, such as the import of the task's module, belongs to no attempt.
    """
    thread = threading.get_ident()
    if (owner := running.get(thread)) is not None:
        return None if owner.control.thread is None else owner
    helper = helpers.get(thread)
    return awaited.get() if helper is None else helper.owner
