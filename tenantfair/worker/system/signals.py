"""Counts the signals that stop a worker, without doing any work in the handler.

A handler can run between any two instructions of the main thread, even inside a lock or a COMMIT. So it only
counts, and the interpreter's wake-up pipe wakes the waiting thread.

A child that a task forks is not a worker: SIGTERM ends it and SIGINT interrupts it, as in any other process.
"""

from __future__ import annotations

import atexit
import math
import multiprocessing.connection
import os
import signal
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from time import monotonic
from types import FrameType
from typing import Any, Final, Self

_CHILD_HANDLERS: Final[Mapping[int, Any]] = {
    signal.SIGTERM: signal.SIG_DFL,
    signal.SIGINT: signal.default_int_handler,
}
_SIGNALS = tuple(_CHILD_HANDLERS)
# For how long after a stop each signal repeats it. A person who presses Ctrl-C again means it.
_REPEAT_SECONDS: Final[Mapping[int, float]] = {signal.SIGTERM: 2.0, signal.SIGINT: 0.5}


class LastStop:
    """Tells a new stop from one that arrives again.

    A process manager may signal every process, while a wrapper such as `uv run` forwards its own signal too.
    """

    def __init__(self) -> None:
        self._at = -math.inf

    def is_repeated_by(self, number: int) -> bool:
        """Return whether this signal, arriving now, would belong to the last stop."""
        return monotonic() - self._at < _REPEAT_SECONDS[number]

    def record(self, number: int) -> bool:
        """Record a signal, and return whether it is a new stop."""
        if is_new := not self.is_repeated_by(number):
            self._at = monotonic()
        return is_new


class _AfterStop:
    """A signal handler that drops the repeats of `stop`, and then makes way for `handler`."""

    def __init__(self, stop: LastStop, handler: Any) -> None:
        self.stop = stop
        self.handler = handler

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if not self.stop.is_repeated_by(number):
            signal.signal(number, self.handler)
            signal.raise_signal(number)


class StopRequests:
    """Counts requests to stop: signals, when used as a context manager in the main thread, and `add()`."""

    def __init__(self) -> None:
        self.own = self._passed_on = 0
        self._last = LastStop()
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
            self._previous = self.install()
        return self

    def install(self) -> dict[int, Any]:
        """Handle the signals from now on, and return their previous handlers."""
        return {number: signal.signal(number, self._handle) for number in _SIGNALS}

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous.items():
            # An idle worker may have drained before the repeat arrives.
            may_repeat = self._last.is_repeated_by(number)
            signal.signal(number, _AfterStop(self._last, handler) if may_repeat else handler)
        if self._previous_fd is not None:
            signal.set_wakeup_fd(self._previous_fd)

    def _handle(self, number: int, frame: FrameType | None) -> None:
        if self._last.record(number):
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
        # A late poke must not reach a file that has reused the descriptor.
        reader, writer, self._writer = self.reader, self._writer, -1
        os.close(reader)
        os.close(writer)


def on_next_stop(action: Callable[[], object]) -> None:
    """Call `action` at a signal that does not repeat the worker's stop."""
    for number in _SIGNALS:
        if isinstance(current := signal.getsignal(number), _AfterStop):
            current.handler = lambda *_: action()
        else:
            signal.signal(number, lambda *_: action())


def project_signals() -> list[int]:
    """Return the signals that are meant for the project. Without a handler, a hang-up drains the command."""
    handled = [each for each in (signal.SIGHUP, signal.SIGQUIT) if callable(signal.getsignal(each))]
    return [signal.SIGUSR1, signal.SIGUSR2, *handled]


def hold_signals(*others: int) -> None:
    """Keep requests to stop and `others` pending in the main thread, also through an `exec`."""
    signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS + others)
    for number in _SIGNALS:
        # Another thread may still receive one.
        signal.signal(number, lambda number, _: signal.raise_signal(number))


def release_signals(*others: int) -> None:
    """Deliver the signals that `hold_signals()` has kept, and later ones."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS + others)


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


@atexit.register
def _ignore_last_repeats() -> None:
    """Keep the exit code: Python removes its handlers a while before the process ends."""
    for number in _SIGNALS:
        if isinstance(current := signal.getsignal(number), _AfterStop) and current.stop.is_repeated_by(
            number
        ):
            signal.signal(number, signal.SIG_IGN)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore_in_child)
