"""Ends a worker's process on time, whatever its tasks have left behind.

An ordinary exit waits for non-daemon threads, thread and process pools, and `atexit` hooks. They get what is
left of the drain timeout. The interpreter's private exit functions are used only here, each with a fallback.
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
import traceback
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NoReturn

from tenantfair.execution import leftovers
from tenantfair.telemetry.failures import flush_reports
from tenantfair.telemetry.logs import EventLog
from tenantfair.worker.system.exit_codes import EXIT_FORCED
from tenantfair.worker.system.signals import on_next_stop

log = EventLog(logging.getLogger("tenantfair.worker"))

# The least time that exit hooks get, and the most that flushing the output gets.
_GRACE_SECONDS: Final = 1.0
# How long after its deadline a process is aborted if no Python code can run in it.
_FROZEN_SECONDS: Final = 5.0
# The most that the clean-up of the command's first setup may delay its workers.
_CLEAN_UP_SECONDS: Final = 10
STDERR: Final = 2


def abort_if_frozen(seconds: float) -> None:
    """Print all tracebacks and exit with 1 shortly after `seconds`, even if a task holds the GIL."""
    with suppress(RuntimeError):  # no thread can be started
        faulthandler.dump_traceback_later(seconds + _FROZEN_SECONDS, exit=True, file=STDERR)


def exit_now(
    code: int, last: Callable[[], object] | None = None, end: Callable[[int], NoReturn] | None = None
) -> NoReturn:
    """End the process and those that tasks have started, without exit hooks, after calling `last`."""
    end = end or os._exit
    try:
        # A task's thread may hold the lock of a log handler or of a stream for ever.
        call_later(_GRACE_SECONDS, lambda: end(code))
        leftovers.kill_all()
        for child in multiprocessing.active_children():  # with those of process pools
            with suppress(OSError, ValueError):  # it has ended just now
                child.kill()
        if last is not None:
            last()
        logging.shutdown()
        sys.stdout.flush()
        sys.stderr.flush()
        flush_reports(_GRACE_SECONDS)
    finally:
        end(code)


def crash() -> NoReturn:
    """Print the present exception and end the process, so that it is replaced.

    There may be no memory for a log record, and the thread that has died may hold any lock.
    """
    try:
        os.write(STDERR, b"A thread of the worker has died, so its process ends:\n")
        os.write(STDERR, traceback.format_exc().encode(errors="replace"))
    finally:
        os._exit(EXIT_FORCED)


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
    if not _call_before_joining(begin):
        exiting.set()


def exit_into(replace: Callable[[], NoReturn], *, cleans_up: bool = True) -> NoReturn:
    """Leave the program through its `finally` blocks and `atexit` hooks, and then call `replace`.

    It does not wait for threads, because one that the project's setup has started may never end.
    Without `cleans_up`, it only flushes the output first.
    """

    def finish(*_: object) -> NoReturn:
        signal.alarm(0)
        for stream in (sys.stdout, sys.stderr):
            with suppress(Exception):  # a hook may have closed it
                stream.flush()
        replace()

    def clean_up() -> None:
        run_exit_hooks(joins_threads=False)
        finish()

    if not cleans_up:
        finish()
    signal.signal(signal.SIGALRM, finish)
    signal.alarm(_CLEAN_UP_SECONDS)
    if not _call_before_joining(clean_up):
        clean_up()
    # A `manage.py` may report any other code as a failure.
    raise SystemExit(0)


def _call_before_joining(function: Callable[[], None]) -> bool:
    """Have the interpreter's exit call `function` before it joins threads. Return False if it cannot."""
    if (register := getattr(threading, "_register_atexit", None)) is not None:
        register(function)
    return register is not None


def run_exit_hooks(*, joins_threads: bool = True) -> None:
    """Join threads and pools and run `atexit` hooks, as an exit does; skip what this Python lacks."""
    if joins_threads:
        getattr(threading, "_shutdown", lambda: None)()
    getattr(atexit, "_run_exitfuncs", lambda: None)()


def seconds_left(deadline: float) -> float:
    """Return how long exit hooks may take from now."""
    return max(deadline - time.monotonic(), _GRACE_SECONDS)


def call_later(seconds: float, function: Callable[[], object]) -> None:
    """Call `function` in a daemon thread after `seconds`, unless no thread can be started."""
    timer = threading.Timer(seconds, function)
    timer.daemon = True
    with suppress(RuntimeError):
        timer.start()
