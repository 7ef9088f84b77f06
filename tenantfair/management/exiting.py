"""Ending a worker's process on time, whatever its tasks have left behind.

An ordinary exit waits for non-daemon threads, thread and process pools, and `atexit` hooks. They get what is
left of the drain timeout. The interpreter's private exit functions are used here alone, each with a fallback.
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
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NoReturn

from tenantfair.telemetry.failures import flush_reports
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.worker")

# What exit hooks get at least, and what flushing the logs gets at most.
_GRACE_SECONDS: Final = 1.0
# How much later than its deadline a process is ended in which no Python code can run.
_FROZEN_SECONDS: Final = 5.0
_STDERR: Final = 2


def obey_sigterm_as_init() -> None:
    """Let SIGTERM end a starting worker that is PID 1: there the kernel drops a signal without a handler."""
    if (
        os.getpid() == 1
        and sys.argv[1:2] == ["tenantfair_worker"]
        and threading.current_thread() is threading.main_thread()
        and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    ):
        signal.signal(signal.SIGTERM, lambda *_: os._exit(0))


def abort_if_frozen(seconds: float) -> None:
    """End the process with 1 and all tracebacks some time after `seconds`, even if a task holds the GIL."""
    with suppress(RuntimeError):  # the system has no thread
        faulthandler.dump_traceback_later(seconds + _FROZEN_SECONDS, exit=True, file=_STDERR)


def cancel_abort() -> None:
    """Undo `abort_if_frozen()`."""
    faulthandler.cancel_dump_traceback_later()


def exit_now(code: int, last: Callable[[], None] | None = None) -> NoReturn:
    """End the process and its `multiprocessing` children without exit hooks, after calling `last`."""
    try:
        # A task's thread may hold the lock of a log handler or of a stream for good.
        call_later(_GRACE_SECONDS, lambda: os._exit(code))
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
    """When the interpreter exits, end the process with `code` at `deadline` or at a signal at the latest."""
    exiting = threading.Event()
    process = os.getpid()

    def say() -> None:
        message = "Threads, processes or exit hooks that tasks left behind have not ended; they are cut off"
        log_safely(logger, logging.WARNING, message, extra={"event": "exit_forced"})

    def begin() -> None:
        if os.getpid() == process:
            for number in (signal.SIGTERM, signal.SIGINT):
                signal.signal(number, lambda *_: exit_now(code))
            abort_if_frozen(seconds_left(deadline))
            exiting.set()

    def watch() -> None:
        exiting.wait()
        time.sleep(seconds_left(deadline))
        exit_now(code, say)

    # Started now: no thread can be started once the interpreter exits.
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
