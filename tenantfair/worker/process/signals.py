"""Counts the signals that stop a worker, without doing any work in the handler.

A handler can run between any two instructions of the main thread, even inside a lock or a COMMIT. So it only
counts, and the interpreter's wake-up pipe wakes the waiting thread.

A child that a task forks is not a worker: SIGTERM ends it and SIGINT interrupts it, as in any other process.
"""

from __future__ import annotations

import multiprocessing.connection
import os
import signal
import threading
from collections.abc import Mapping
from contextlib import suppress
from types import FrameType, TracebackType
from typing import Any, Final, Self

_CHILD_HANDLERS: Final[Mapping[int, Any]] = {
    signal.SIGTERM: signal.SIG_DFL,
    signal.SIGINT: signal.default_int_handler,
}
_SIGNALS = tuple(_CHILD_HANDLERS)


class StopRequests:
    """Counts requests to stop: signals, when used as a context manager in the main thread, and `add()`."""

    def __init__(self) -> None:
        self.own = self._passed_on = 0
        self.reader, self._writer = os.pipe()
        os.set_blocking(self.reader, False)
        os.set_blocking(self._writer, False)
        self._previous: dict[int, Any] = {}
        self._previous_fd: int | None = None

    @property
    def count(self) -> int:
        """How many requests there were. A signal sent to a supervisor and its children counts once."""
        return max(self.own, self._passed_on)

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            self._previous_fd = signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)
            self._previous = {number: signal.signal(number, self._handle) for number in _SIGNALS}
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        for number, handler in self._previous.items():
            signal.signal(number, handler)
        if self._previous_fd is not None:
            signal.set_wakeup_fd(self._previous_fd)

    def _handle(self, number: int, frame: FrameType | None) -> None:
        self.own += 1

    def add(self) -> None:
        """Count one request and wake the waiter. Any thread may call it."""
        self.own += 1
        self.poke()

    def pass_on(self, count: int) -> None:
        """Record that `count` requests arrived elsewhere, and wake the waiter. Any thread may call it."""
        self._passed_on = max(self._passed_on, count)
        self.poke()

    def poke(self) -> None:
        """Wake the waiter without a request."""
        with suppress(OSError):  # the pipe is full, so the waiter wakes anyway, or closed
            os.write(self._writer, b"\0")

    def wait(self, seconds: float) -> None:
        """Wait for a signal or a poke, at most `seconds`."""
        multiprocessing.connection.wait([self.reader], max(0.0, seconds))
        with suppress(BlockingIOError):
            while os.read(self.reader, 512):
                pass

    def close(self) -> None:
        """Close the pipe."""
        # A late poke must not reach a file that has reused the descriptor.
        reader, writer, self._writer = self.reader, self._writer, -1
        os.close(reader)
        os.close(writer)


def hold_signals() -> None:
    """Keep requests to stop pending in the main thread, also through an `exec`."""
    signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    for number in _SIGNALS:
        # Another thread may still receive one.
        signal.signal(number, lambda number, _: signal.raise_signal(number))


def release_signals() -> None:
    """Deliver the signals that `hold_signals()` has kept, and later ones."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)


def describe_exit(code: int) -> str:
    """Return how a process has ended, given its exit code or its negated signal."""
    if code >= 0:
        return f"ended with exit code {code}"
    with suppress(ValueError):
        return f"was killed by signal {-code} ({signal.Signals(-code).name})"
    return f"was killed by signal {-code}"


def _restore_in_child() -> None:
    """In a forked child, remove the worker's handlers and the pipe that it shares with the parent."""
    for number, handler in _CHILD_HANDLERS.items():
        if isinstance(getattr(signal.getsignal(number), "__self__", None), StopRequests):
            signal.signal(number, handler)
            signal.set_wakeup_fd(-1)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore_in_child)
