"""Replaces the worker's process by the same command line. That ends every thread and keeps the process id."""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, NoReturn

from tenantfair.management import exiting
from tenantfair.worker.process.watchdog_process import REPLACE_SIGNAL

# What is left of --max-tasks, or "" without it.
_TASKS_LEFT: Final = "TENANTFAIR_TASKS_LEFT"
_FLUSH_SECONDS: Final = 1.0


def is_own_command_line() -> bool:
    """Return whether running this process's command line again starts the worker and nothing else."""
    return os.name == "posix" and "tenantfair_worker" in sys.argv[1:] and "tenantfair_worker" in sys.orig_argv


def command_line() -> list[str]:
    """Return the command line of this process, with the interpreter's options."""
    return [sys.executable, *sys.orig_argv[1:]]


def take_over(max_tasks: int | None) -> int | None:
    """Clean up after the worker that this one has replaced, if any; return how many tasks may start."""
    if (left := os.environ.pop(_TASKS_LEFT, None)) is None:
        return max_tasks
    # Signals of the watchdog may be pending. Ignoring the signal discards them.
    signal.signal(REPLACE_SIGNAL, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [REPLACE_SIGNAL])
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    return int(left) if left else max_tasks


class Replacer:
    """Remembers the directory and the environment as they are before any task has run."""

    def __init__(self, environment: Mapping[str, str] | None = None) -> None:
        self._folder = os.getcwd()
        self._environment = {**os.environ, **(environment or {})}
        # The C library only borrows it.
        self._handler: Any = None

    def replace_after_hooks(self, deadline: float, tasks_left: int | None = None) -> NoReturn:
        """Run the exit hooks, at most until `deadline`, and replace the process."""
        exiting.call_later(exiting.seconds_left(deadline), lambda: self.replace(tasks_left))
        exiting.run_exit_hooks()
        self.replace(tasks_left)

    def replace(self, tasks_left: int | None = None) -> NoReturn:
        """Flush the output and replace the process; exit hooks do not run."""
        # A task's thread may hold the lock of a stream for good.
        exiting.call_later(_FLUSH_SECONDS, lambda: self.replace_now(tasks_left))
        with suppress(OSError, ValueError):
            sys.stdout.flush()
            sys.stderr.flush()
        self.replace_now(tasks_left)

    def replace_now(self, tasks_left: int | None) -> NoReturn:
        """Replace the process without taking a lock."""
        exiting.kill_children()
        os.chdir(self._folder)
        environment = {**self._environment, _TASKS_LEFT: str(tasks_left or "")}
        os.execve(sys.executable, command_line(), environment)  # noqa: S606

    def when_frozen(self, end: Callable[[], object]) -> None:
        """Have the watchdog's signal call `end`, which must not return, although a C call holds the GIL.

        A handler of the `signal` module would wait for the GIL. A ctypes callback runs at once in the thread
        that holds it; any other thread waits inside it, so that the next signal goes to another. This is not
        async-signal-safe. If it crashes or hangs, the process is killed, as it would be without it.
        """
        self._handler = ctypes.CFUNCTYPE(None, ctypes.c_int)(lambda _: end())
        ctypes.CDLL(None).signal(int(REPLACE_SIGNAL), self._handler)
