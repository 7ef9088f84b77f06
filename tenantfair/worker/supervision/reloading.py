"""Stops a worker when code changes. Its supervisor starts another, or else the process replaces itself.

Django's watcher notices the change. Its `run_with_reloader` is not used: that works in a child, which it
kills at SIGTERM and a quarter of a second after Ctrl-C, and a worker has to drain (decision 0024).
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NoReturn, Self

from django.utils import autoreload

from tenantfair.worker.system.commands import command_line, given_environment, given_folder
from tenantfair.worker.system.exit import call_later, exit_now, run_exit_hooks, seconds_left
from tenantfair.worker.system.signals import StopRequests

_POLL_SECONDS: Final = 1.0


def is_first_start() -> bool:
    """Return whether this is the first start of the command, and not a reload."""
    return os.environ.get(autoreload.DJANGO_AUTORELOAD_ENV) != "true"


class Reloader:
    """A context manager for the main thread that records signals and code changes.

    An error of the watcher stops the work as a change does, and is raised when the block ends.
    """

    def __init__(self) -> None:
        self._signals = StopRequests()
        # The exception that ended the watcher. Django's watcher raises SystemExit when code changes.
        self._watcher_end: BaseException | None = None
        # From before any task has run.
        self._folder, self._command = given_folder() or os.getcwd(), command_line()
        self._environment = given_environment() | {autoreload.DJANGO_AUTORELOAD_ENV: "true"}

    def __enter__(self) -> Self:
        autoreload.ensure_echo_on()
        self._signals.__enter__()
        threading.Thread(target=self._watch, name="tenantfair-reloader", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._signals.__exit__(None, None, None)
        self._signals.close()
        if isinstance(self._watcher_end, Exception):
            raise self._watcher_end

    @property
    def should_restart(self) -> bool:
        """Whether code has changed and no signal has asked the process to exit."""
        return isinstance(self._watcher_end, SystemExit) and self._signals.count == 0

    def supervise(self, work: Callable[[], int], stop: Callable[[], None]) -> int:
        """Run `work` in a thread and return its result. Call `stop` once for each signal.

        A change of code and the first signal count as one request, because a second request forces the exit.
        """
        with ThreadPoolExecutor(1, thread_name_prefix="tenantfair-worker") as pool:
            code = pool.submit(work)
            code.add_done_callback(lambda _: self._signals.poke())
            passed_on = 0
            while not code.done():
                while passed_on < self._requests:
                    passed_on += 1
                    stop()
                self._signals.wait(_POLL_SECONDS)
        return code.result()

    def note_change(self) -> None:
        """Act as after a change of code."""
        self._watcher_end = self._watcher_end or SystemExit()

    def wait(self, is_stopped: Callable[[], object]) -> None:
        while not (self._requests or is_stopped()):
            self._signals.wait(_POLL_SECONDS)

    def restart(self, *, is_drained: bool, deadline: float) -> NoReturn:
        """Replace this process, and any thread that still runs, by the same command line.

        Exit hooks run only if `is_drained`, since they could wait for a task, and only until `deadline`.
        """
        if is_drained:
            call_later(seconds_left(deadline), lambda: exit_now(0, end=self._execute))
            run_exit_hooks()
        exit_now(0, end=self._execute)

    def _execute(self, _: int) -> NoReturn:
        os.chdir(self._folder)
        os.execve(self._command[0], self._command, self._environment)  # noqa: S606

    @property
    def _requests(self) -> int:
        return max(self._signals.count, int(self._watcher_end is not None))

    def _watch(self) -> None:
        try:
            autoreload.get_reloader().run(threading.main_thread())
        except BaseException as end:  # handed on to the main thread
            self._watcher_end = end
            self._signals.poke()
