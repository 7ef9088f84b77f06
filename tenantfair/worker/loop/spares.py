"""What the attempts on the shared loop borrow and return."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from contextvars import Context
from dataclasses import dataclass, field
from typing import Any

from tenantfair.execution.connections.sharing import SharingSessions
from tenantfair.execution.connections.store import IdleSessions
from tenantfair.execution.connections.turns import Turns
from tenantfair.execution.thread_state import SharedCaches
from tenantfair.worker.leases import HeldLease


@dataclass(slots=True)
class Spares:
    """The turns for the worker's sessions, and the unused cache backends; safe to use from any thread."""

    turns: Turns
    store: IdleSessions = field(default_factory=IdleSessions)
    _caches: list[SharedCaches] = field(default_factory=list)

    def sessions_for(self, held: HeldLease) -> SharingSessions:
        """Return the sessions of this thread, which works for `held`."""
        sessions = SharingSessions(self.store, held.lease, held.monitor.control, self.turns)
        sessions.takes_turns = True
        return sessions

    def run_job(self, held: HeldLease, job: Callable[..., Any], *args: Any) -> Any:
        """Run a job of an attempt's default executor, such as a call of `asyncio.to_thread()`."""
        with closing(self.sessions_for(held)) as sessions:
            sessions.open()
            return job(*args)

    def take_caches(self) -> SharedCaches:
        """Return backends that no other attempt has: they need not be safe to use from two threads."""
        with suppress(IndexError):
            return self._caches.pop()
        return Context().run(SharedCaches)

    def return_caches(self, caches: SharedCaches) -> None:
        self._caches.append(caches)
