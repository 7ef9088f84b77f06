"""Client-side deadlines for exchanges with the server.

A proxy that stops forwarding still acknowledges TCP packets, so neither keepalives nor the server's timeouts
end the wait. One thread watches all exchanges of the process and shuts down the socket of an overdue one.
The waiting thread then gets the driver's usual error for a lost connection.

The statement is not cancelled: a commit whose wait for a synchronous standby is cancelled reports success.
"""

from __future__ import annotations

import math
import os
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, Self
from weakref import WeakKeyDictionary

import psycopg

STALL_SECONDS: Final = 1.0
_TICK_SECONDS: Final = 0.25
_IDLE_TICKS: Final = 8
# PgBouncer's default `query_wait_timeout`.
_PATIENT_SECONDS: Final = 120.0


class Patience:
    """Spares, for a while, the connections that replace silent ones behind a pooler.

    A pooler whose sessions are all in use accepts a client, and is then silent. It keeps an abandoned client
    in its line, so replacing one again and again would fill it, and lock the web processes out.
    """

    def __init__(self) -> None:
        self.is_needed = True
        self._abandoned_at = -math.inf
        self._spared_until: WeakKeyDictionary[Any, float] = WeakKeyDictionary()

    def note(self, session: Any) -> None:
        """Note a connection when it is first seen. One from before the silence is not spared."""
        if session is not None and session not in self._spared_until:
            is_replacement = (now := time.monotonic()) < self._abandoned_at + _PATIENT_SECONDS
            self._spared_until[session] = now + _PATIENT_SECONDS if is_replacement else -math.inf

    def gives_up(self, session: Any) -> bool:
        """Return whether a silent connection is to be abandoned now."""
        if self.is_needed and time.monotonic() < self._spared_until[session]:
            return False
        self._abandoned_at = time.monotonic()
        return True


class Deadline:
    """A context manager that breaks the connection `session()` when its block takes longer than `seconds`.

    `session()` may return None or a new connection while the block connects; each connection gets the whole
    time. `on_stall` is called once the block has lasted `STALL_SECONDS`, `on_expiry` before the connection is
    broken, both from the watching thread.
    """

    def __init__(
        self,
        session: Callable[[], Any],
        seconds: float,
        *,
        on_stall: Callable[[], None] = lambda: None,
        on_expiry: Callable[[], None] = lambda: None,
        patience: Patience | None = None,
    ) -> None:
        self._session = session
        self._seconds = seconds
        self._on_stall = on_stall
        self._on_expiry = on_expiry
        self._patience = patience
        self._current = session()
        if patience:
            patience.note(self._current)
        # The first tick comes at any moment after the start, so it does not count.
        self._waited = self._waited_on_current = -_TICK_SECONDS
        self.stalled = False
        self.expired = False

    def __enter__(self) -> Self:
        _watcher.add(self)
        return self

    def __exit__(self, *_: object) -> None:
        _watcher.discard(self)

    def renew(self) -> None:
        """Give the block the whole time again, because it has made progress."""
        self._waited_on_current = -_TICK_SECONDS

    def _tick(self) -> None:
        self._waited += _TICK_SECONDS
        self._waited_on_current += _TICK_SECONDS
        if (session := self._session()) is not self._current:
            self._current, self._waited_on_current = session, 0.0
            if self._patience:
                self._patience.note(session)
        if not self.stalled and self._waited >= STALL_SECONDS:
            self.stalled = True
            self._on_stall()
        is_overdue = session is not None and self._waited_on_current >= self._seconds
        if is_overdue and (self._patience is None or self._patience.gives_up(session)):
            self._waited_on_current = 0.0
            self.expired = True
            self._on_expiry()
            shut_down(session)


def shut_down(session: psycopg.Connection[Any]) -> None:
    """Shut a session's socket down. Unlike `close()`, this is safe while another thread uses the session."""
    # `os.dup()` takes no socket on Windows. A shutdown does not depend on the family.
    with (
        suppress(OSError, psycopg.Error),
        socket.fromfd(session.fileno(), socket.AF_INET, socket.SOCK_STREAM) as duplicate,
    ):
        # Raises if the connection was closed meanwhile, when the number may have become another file's.
        session.fileno()
        duplicate.shutdown(socket.SHUT_RDWR)


class _Watcher:
    """The thread that advances all deadlines. It ends when there have been none for a while.

    It counts ticks instead of reading the clock: while the process is stopped or a task holds the GIL, an
    answer cannot be read, and that time must not count against the server.
    """

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._lock = threading.Lock()
        self._deadlines: set[Deadline] = set()
        self._running = False
        self._idle_ticks = 0

    def add(self, deadline: Deadline) -> None:
        with self._lock:
            self._deadlines.add(deadline)
            self._idle_ticks = 0
            if not self._running:
                with suppress(RuntimeError):  # the system has no thread now; the next deadline tries again
                    threading.Thread(target=self._run, name="tenantfair-deadlines", daemon=True).start()
                    self._running = True

    def discard(self, deadline: Deadline) -> None:
        with self._lock:
            self._deadlines.discard(deadline)

    def _run(self) -> None:
        while True:
            time.sleep(_TICK_SECONDS)
            with self._lock:
                deadlines = list(self._deadlines)
                self._idle_ticks = 0 if deadlines else self._idle_ticks + 1
                if self._idle_ticks >= _IDLE_TICKS:
                    self._running = False
                    return
            for deadline in deadlines:
                if deadline in self._deadlines:
                    deadline._tick()


_watcher: Final = _Watcher()
if hasattr(os, "register_at_fork"):
    # A child has none of its parent's threads, and must not break its parent's connections.
    os.register_at_fork(after_in_child=_watcher.reset)
