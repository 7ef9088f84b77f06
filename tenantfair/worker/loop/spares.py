"""What the attempts on the shared loop borrow and return."""

from __future__ import annotations

from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field

from tenantfair.execution.connections import TaskConnections
from tenantfair.execution.idle_sessions import IdleSessions
from tenantfair.execution.isolation import SharedCaches
from tenantfair.execution.turns import Turns


@dataclass(slots=True)
class Spares:
    """The database sessions and cache backends that no attempt is using; safe to use from any thread."""

    # Which threads may have sessions.
    turns: Turns
    shared: IdleSessions | None = None
    _sessions: list[TaskConnections] = field(default_factory=list)
    _caches: list[SharedCaches] = field(default_factory=list)
    # Counts the calls of `discard_sessions()`.
    generation: int = 0

    def take_sessions(self) -> TaskConnections:
        """Return the sessions that were used last, or a keeper of new ones."""
        with suppress(IndexError):
            return self._sessions.pop()
        return TaskConnections(self.shared)

    def return_sessions(self, sessions: TaskConnections, generation: int) -> None:
        """Keep `sessions`, unless they were taken before the last discard."""
        if generation == self.generation:
            self._sessions.append(sessions)
        else:
            sessions.close()

    def discard_sessions(self) -> None:
        """Close the idle sessions now, and the others when they are returned."""
        self.generation += 1
        with suppress(IndexError):
            while True:
                self._sessions.pop().close()

    def take_caches(self) -> SharedCaches:
        """Return backends that no other attempt has: they need not be safe to use from two threads."""
        with suppress(IndexError):
            return self._caches.pop()
        return Context().run(SharedCaches)

    def return_caches(self, caches: SharedCaches) -> None:
        """Keep `caches` for the next attempt."""
        self._caches.append(caches)
