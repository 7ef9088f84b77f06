"""Keeps the sessions that `CONN_MAX_AGE = 0` would close, for as long as tasks follow one another.

The threads of a process share them, and the newest is used first. So a process has as many as its tasks have
lately used at once, however many threads and aliases it has.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

import psycopg

from tenantfair.conf import is_set

# Below the five seconds for which DROP DATABASE and CREATE DATABASE ... TEMPLATE wait for other sessions.
IDLE_SECONDS: Final = 3.0
# Only a new session follows ALTER ROLE or a changed address, and frees the server's caches.
LIFETIME_SECONDS: Final = 60.0
_CHECK_SECONDS: Final = 0.5
# For how long a search of a database's catalog is trusted. It is too slow to repeat for each session.
CATALOG_SECONDS: Final = 10.0
# Each costs every task a connection object.
_MOST_ALIASES: Final = 8


@dataclass(frozen=True, slots=True, eq=False)
class Idle:
    """A session that has been reset, and what Django's connection object knew about it."""

    session: psycopg.Connection[Any]
    target: str
    close_at: float | None
    isolation_level: object
    pid: int = field(default_factory=os.getpid)

    @property
    def is_inherited(self) -> bool:
        """Whether a task has forked this process. The session then is its parent's."""
        return self.pid != os.getpid()

    def close(self) -> None:
        """Close the session, unless another process owns it."""
        if not self.is_inherited:
            self.session.close()


class IdleSessions:
    """The sessions that wait for a task; safe to use from any thread."""

    def __init__(self) -> None:
        # The aliases whose sessions were kept last.
        self.aliases: tuple[str, ...] = ()
        # Whoever removes an entry owns its session. Tasks take no lock for that: they may be interrupted.
        self._since: dict[Idle, float] = {}
        self._discarded_at = 0.0
        self._lock = threading.Lock()
        self._is_watched = False
        # By target: whether its sessions may be kept, and when that was found.
        self._accepted: dict[str, tuple[bool, float]] = {}

    def accepts(self, target: str, reads_custom_settings: Callable[[], bool]) -> bool:
        """Return whether sessions of `target` may be kept. No reset makes a custom setting NULL again."""
        if is_set("KEEP_CONNECTIONS"):
            return True
        found = self._accepted.get(target)
        if found is None or time.monotonic() - found[1] >= CATALOG_SECONDS:
            found = self._accepted[target] = (not reads_custom_settings(), time.monotonic())
        return found[0]

    def keep(self, alias: str, idle: Idle, opened_at: float) -> None:
        """Offer a session to the next task, or close it if it is too old."""
        now = time.monotonic()
        with self._lock:
            if opened_at > max(self._discarded_at, now - LIFETIME_SECONDS) and self._watch():
                self._since[idle] = now
                if alias not in self.aliases:
                    self.aliases = (alias, *self.aliases)[:_MOST_ALIASES]
            else:
                idle.close()

    def take(self, target: str) -> Idle | None:
        """Remove and return the session of `target` that was used last."""
        newest_first = reversed(self._since.copy())
        return next((idle for idle in newest_first if idle.target == target and self._remove(idle)), None)

    def make_room(self, target: str | None = None) -> None:
        """Close one session that is of no use for `target`, because a new one takes its place."""
        for idle in self._since.copy():
            if idle.target != target and self._remove(idle):
                idle.close()
                return

    def discard(self) -> None:
        """Close the idle sessions now, and those in use when they are offered."""
        with self._lock:
            self._discarded_at = time.monotonic()
            self._close_unused_since(self._discarded_at)

    def _remove(self, idle: Idle) -> bool:
        return self._since.pop(idle, None) is not None

    def _close_unused_since(self, moment: float) -> None:
        for idle, since in self._since.copy().items():
            if since <= moment and self._remove(idle):
                idle.close()

    def _watch(self) -> bool:
        """Have a thread close the sessions in time. Return False if the system has none."""
        if not self._is_watched:
            try:
                threading.Thread(target=self._expire, name="tenantfair-sessions", daemon=True).start()
            except RuntimeError:
                return False
            self._is_watched = True
        return True

    def _expire(self) -> None:
        while True:
            time.sleep(_CHECK_SECONDS)
            with self._lock:
                self._close_unused_since(time.monotonic() - IDLE_SECONDS)
                if not self._since:
                    self.aliases, self._is_watched = (), False
                    return
