"""The base class of the threads that serve one database."""

from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import ClassVar

from tenantfair.runs.notifying import announcing, hooks
from tenantfair.telemetry import otel
from tenantfair.worker.connections.shared import SharedConnection
from tenantfair.worker.context import Context
from tenantfair.worker.system.exit import crash
from tenantfair.worker.waiting import Wakeup, is_logged


class Service(ABC):
    """A thread that waits and takes a step, again and again until it is stopped.

    A subclass implements `_step()`. It says when the next step is due in `_pause()` or `_wait()`, and
    recovers from a failed step in `_on_error()`. Each service has its own thread, and its own connection
    whenever it needs one, so that one that stalls delays no other.
    """

    name: ClassVar[str]
    # Whether the thread keeps one of the worker's connections, in place of the project's.
    keeps_connection: ClassVar[bool] = True
    # Whether the worker ends if the thread dies.
    is_essential: ClassVar[bool] = True
    # Whether shutdown may abandon the thread: it holds no unsaved outcome, and may be waiting to connect.
    may_be_abandoned: ClassVar[bool] = False

    def __init__(self, context: Context, wakeup: Wakeup | None = None) -> None:
        self.context = context
        self.config = context.config
        self.log = context.log
        self._wakeup = wakeup or Wakeup()
        # Failed steps in a row, for back-off.
        self._failures = 0
        # If it is set before the start, each step is taken on it, in turn with other services.
        self.shared: SharedConnection | None = None
        self._thread = threading.Thread(target=self._main, name=f"tenantfair-{self.name}", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def wake(self) -> None:
        """Ask for a step, and return at once."""
        self._wakeup.request()

    def stop(self) -> None:
        """Let the thread end after its current step, and return at once."""
        self._wakeup.stop()

    def join(self, seconds: float) -> bool:
        """Wait for the thread to end; return False if that takes longer than `seconds`."""
        if self.is_alive:
            self._thread.join(max(0.0, seconds))
        return not self.is_alive

    @property
    def is_alive(self) -> bool:
        return self._thread.is_alive()

    @property
    def is_stopping(self) -> bool:
        return self._wakeup.is_stopped

    def run(self) -> None:
        """Take steps in the calling thread until `stop()`."""
        with (
            self.context.connections.own() if self.keeps_connection else nullcontext(),
            self.shared.joined() if self.shared else nullcontext(),
        ):
            while self._wait():
                with self._turn():
                    self._step_safely()
            with self._turn():
                self._on_stop()

    def _turn(self) -> AbstractContextManager[None]:
        return self.shared.turn() if self.shared else nullcontext()

    def _announce(self, send: Callable[[], object]) -> None:
        self.context.announcements.start("announcements", hooks.reporting(kind=BaseException)(send))

    def _main(self) -> None:
        databases = self.context.databases
        announcing.caller.set(self._announce)
        try:
            # Each poll would otherwise be a trace. Attempts are traced, since they have their own context.
            with self.config.naming_database(), otel.uninstrumented():
                self.run()
        except BaseException as error:  # a worker without one of its threads must not look alive
            if isinstance(error, MemoryError) and self.config.owns_process:
                crash()  # a task is the likely cause, so another worker can go on
            if not self.is_essential:
                raise
            databases.has_failed = True
            message = "The thread %s has died; the worker ends"
            self.log.critical("service_died", message, self.name, exc_info=True, database=self.config.using)
        finally:
            databases.requests.poke()

    def _step_safely(self) -> None:
        try:
            self._step()
        except Exception as error:  # the project's database backend may raise anything while it connects
            self._on_error(error)

    def _count_failure(self) -> bool:
        self._failures += 1
        return is_logged(self._failures)

    @abstractmethod
    def _step(self) -> None:
        """Do the work that is due."""

    def _pause(self) -> float | None:
        """Return the seconds until the next step, or None to wait for `wake()`."""
        return None

    def _wait(self) -> bool:
        """Wait until the next step is due; return False once stopped."""
        return self._wakeup.wait(self._pause())

    def _on_error(self, error: Exception) -> None:
        """Recover from a failed step. By default the thread dies."""
        raise error

    def _on_stop(self) -> None:  # noqa: B027 - optional
        """Do what is left after the last step, while the connection is still there."""
