"""Ends or replaces a worker's process on time, whatever its tasks have left behind.

An ordinary exit waits for non-daemon threads, thread and process pools, and `atexit` hooks. They get what is
left of the drain timeout. The interpreter's private exit functions are used only here, each with a fallback.

A process replaces itself by executing its command line again. That ends every thread and keeps the process
id.
"""

from __future__ import annotations

import atexit
import faulthandler
import logging
import multiprocessing
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NoReturn

from tenantfair.execution import leftovers
from tenantfair.telemetry.failures import flush_reports
from tenantfair.telemetry.logs import EventLog
from tenantfair.worker.pool import ThreadPool
from tenantfair.worker.process import thawing
from tenantfair.worker.process.signals import StopRequests, on_next_stop
from tenantfair.worker.process.watchdog_process import REPLACE_SIGNAL

log = EventLog(logging.getLogger("tenantfair.worker"))

# The least time that exit hooks get, and the most that flushing the output gets.
_GRACE_SECONDS: Final = 1.0
# How long after its deadline a process is aborted if no Python code can run in it.
_FROZEN_SECONDS: Final = 5.0
_STDERR: Final = 2
# Tells a successor what is left of --max-tasks; empty without that flag.
_TASKS_LEFT: Final = "TENANTFAIR_TASKS_LEFT"
# Tells a successor which workers it is to supervise.
BEQUEST: Final = "TENANTFAIR_BEQUEST"


def abort_if_frozen(seconds: float) -> None:
    """Print all tracebacks and exit with 1 shortly after `seconds`, even if a task holds the GIL."""
    with suppress(RuntimeError):  # no thread can be started
        faulthandler.dump_traceback_later(seconds + _FROZEN_SECONDS, exit=True, file=_STDERR)


def cancel_abort() -> None:
    """Undo `abort_if_frozen()`."""
    faulthandler.cancel_dump_traceback_later()


def exit_now(code: int, last: Callable[[], object] | None = None) -> NoReturn:
    """End the process and those that tasks have started, without exit hooks, after calling `last`."""
    try:
        # A task's thread may hold the lock of a log handler or of a stream for ever.
        call_later(_GRACE_SECONDS, lambda: os._exit(code))
        leftovers.kill_all()
        kill_children()
        if last is not None:
            last()
        logging.shutdown()
        sys.stdout.flush()
        sys.stderr.flush()
        flush_reports(_GRACE_SECONDS)
    finally:
        os._exit(code)


def limit_exit(code: int, deadline: float) -> None:
    """Limit the interpreter's exit: end the process with `code` at `deadline`, or earlier at a signal."""
    exiting = threading.Event()
    process = os.getpid()

    def begin() -> None:
        if os.getpid() == process:
            on_next_stop(lambda: exit_now(code))
            abort_if_frozen(seconds_left(deadline))
            exiting.set()

    def watch() -> None:
        exiting.wait()
        time.sleep(seconds_left(deadline))
        # First, because the exit goes on as soon as a process that it waits for is killed.
        message = "Threads, processes or exit hooks that tasks left behind have not ended; they are cut off"
        log.warning("exit_forced", message)
        exit_now(code)

    # Started now, because no thread can be started once the interpreter exits.
    call_later(0.0, watch)
    # Unlike `atexit` hooks, these run before threads and pools are joined, the latest first.
    if (register := getattr(threading, "_register_atexit", None)) is None:
        exiting.set()
    else:
        register(begin)


def run_exit_hooks() -> None:
    """Join threads and pools and run `atexit` hooks, as an exit does; skip what this Python lacks."""
    for module, name in ((threading, "_shutdown"), (atexit, "_run_exitfuncs")):
        if (hooks := getattr(module, name, None)) is not None:
            hooks()


def kill_children() -> None:
    """Kill the processes that tasks have started through `multiprocessing`, process pools included."""
    for child in multiprocessing.active_children():
        with suppress(OSError, ValueError):  # it has ended just now
            child.kill()


def seconds_left(deadline: float) -> float:
    """Return how long exit hooks may take from now."""
    return max(deadline - time.monotonic(), _GRACE_SECONDS)


def call_later(seconds: float, function: Callable[[], object]) -> None:
    """Call `function` in a daemon thread after `seconds`, unless no thread can be started."""
    timer = threading.Timer(seconds, function)
    timer.daemon = True
    with suppress(RuntimeError):
        timer.start()


def is_own_command_line() -> bool:
    """Return whether running this process's command line again starts the worker and nothing else."""
    return "tenantfair_worker" in sys.argv[1:] and "tenantfair_worker" in sys.orig_argv


def command_line() -> list[str]:
    """Return the command line of this process, with the interpreter's options."""
    return [sys.executable, *sys.orig_argv[1:]]


def own_environment() -> dict[str, str]:
    """Return the environment in which `command_line()` starts as this process did."""
    environment = dict(os.environ)
    # Releases of `opentelemetry-instrument` before mid-2026 take their hook off PYTHONPATH once it has run.
    hook = os.path.dirname(getattr(sys.modules.get("sitecustomize"), "__file__", None) or "")
    paths = environment["PYTHONPATH"].split(os.pathsep) if environment.get("PYTHONPATH") else []
    if hook.endswith("/opentelemetry/instrumentation/auto_instrumentation") and hook not in paths:
        environment["PYTHONPATH"] = os.pathsep.join([hook, *paths])
    return environment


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
    """Replaces the process. It restores the directory and the environment from before any task has run."""

    def __init__(self, environment: Mapping[str, str] | None = None) -> None:
        self._folder = os.getcwd()
        self._environment = {**own_environment(), **(environment or {})}

    def bequeath(self, bequest: str) -> None:
        """Make the next process the supervisor of the workers in `bequest`."""
        self._environment[BEQUEST] = bequest

    def replace_after_hooks(self, deadline: float, tasks_left: int | None = None) -> NoReturn:
        """Run the exit hooks, at most until `deadline`, and replace the process."""
        call_later(seconds_left(deadline), lambda: self.replace(tasks_left))
        run_exit_hooks()
        self.replace(tasks_left)

    def replace(self, tasks_left: int | None = None) -> NoReturn:
        """Flush the output and replace the process; exit hooks do not run."""
        # A task's thread may hold the lock of a stream for ever.
        call_later(_GRACE_SECONDS, lambda: self.replace_now(tasks_left))
        leftovers.kill_all()
        with suppress(OSError, ValueError):
            sys.stdout.flush()
            sys.stderr.flush()
        self.replace_now(tasks_left)

    def replace_now(self, tasks_left: int | None) -> NoReturn:
        """Replace the process without taking a lock."""
        kill_children()
        os.chdir(self._folder)
        environment = {**self._environment, _TASKS_LEFT: str(tasks_left or "")}
        os.execve(sys.executable, command_line(), environment)  # noqa: S606

    def when_frozen(self, pool: ThreadPool, stops: StopRequests) -> None:
        """Have the watchdog's signal replace the process, although a C call holds the GIL."""
        thawing.prepare(command_line(), {**self._environment, _TASKS_LEFT: ""}, self._folder, pool, stops)
