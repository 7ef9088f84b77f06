"""The thread that runs the synchronous code of an attempt on the shared loop, once the attempt has any.

The thread then stays until the attempt ends, because the next query may rely on the state of its session.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from django.db import connections

from tenantfair.execution import leftovers, pools
from tenantfair.execution.connections import TaskConnections
from tenantfair.execution.isolation import SharedCaches, ThreadLocalWatch
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.leases import HeldLease


@dataclass(slots=True)
class Spares:
    """The database sessions and cache backends that no attempt is using; safe to use from any thread."""

    _sessions: list[TaskConnections] = field(default_factory=list)
    _caches: list[SharedCaches] = field(default_factory=list)
    # Counts the calls of `discard_sessions()`.
    generation: int = 0

    def take_sessions(self) -> TaskConnections:
        """Return the sessions that were used last, or a keeper of new ones."""
        with suppress(IndexError):
            return self._sessions.pop()
        return TaskConnections()

    def return_sessions(self, sessions: TaskConnections, generation: int) -> None:
        """Keep `sessions`, unless they were taken before the last discard."""
        if generation == self.generation:
            self._sessions.append(sessions)
        else:
            sessions.close()

    def discard_sessions(self) -> None:
        """Close the idle sessions now, and the others when they are returned."""
        self.generation += 1
        with suppress(IndexError):
            while True:
                self._sessions.pop().close()

    def take_caches(self) -> SharedCaches:
        """Return backends that no other attempt has: they need not be safe to use from two threads."""
        with suppress(IndexError):
            return self._caches.pop()
        return Context().run(SharedCaches)

    def return_caches(self, caches: SharedCaches) -> None:
        """Keep `caches` for the next attempt."""
        self._caches.append(caches)


class Companion(Executor):
    """Runs jobs in the order of their arrival. The first starts its thread, and `leave()` ends that."""

    def __init__(self, held: HeldLease, config: WorkerConfig, spares: Spares) -> None:
        self._held = held
        self._config = config
        self._spares = spares
        self._lock = threading.Lock()
        self._jobs: queue.SimpleQueue[Callable[[], object]] | None = None
        self._watch: ThreadLocalWatch | None = None
        self._farewell: Callable[[], object] | None = None

    @property
    def has_thread(self) -> bool:
        """Whether its thread runs."""
        return self._jobs is not None

    @property
    def has_state(self) -> bool:
        """Whether later code may need this very thread, for a connection or a thread-local. Ask in a job."""
        is_connected = any(each.connection is not None for each in connections.all(initialized_only=True))
        return is_connected or self._watch is None or not self._watch.is_clean()

    def run(self, job: Callable[[], object]) -> None:
        """Have the thread call `job`, which must not raise. Raises `RuntimeError` if the system has none."""
        with self._lock:
            if self._jobs is None:
                jobs: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
                threading.Thread(target=self._work, args=[jobs], name="tenantfair-sync", daemon=True).start()
                self._jobs = jobs
            self._jobs.put(job)

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Run a call of `sync_to_async()`."""
        future: Future[Any] = Future()
        self.run(partial(_fulfil, future, partial(fn, *args, **kwargs)))
        return future

    def leave(self, then: Callable[[], object]) -> None:
        """Make the present job the thread's last. It calls `then` once it has reset its connections."""
        self._farewell = then

    def _work(self, jobs: queue.SimpleQueue[Callable[[], object]]) -> None:
        self._watch = ThreadLocalWatch()
        control, generation = self._held.monitor.control, self._spares.generation
        with leftovers.watching(), self._config.naming_database():
            sessions = self._spares.take_sessions()
            try:
                sessions.before_task(control)
                pools.admit(self._held.lease)
            finally:
                # Also after an error, or the attempt would never end.
                control.thread = threading.get_ident()
                while self._farewell is None:
                    jobs.get()()
                self._end(sessions, generation, self._farewell)

    def _end(self, sessions: TaskConnections, generation: int, then: Callable[[], object]) -> None:
        control = self._held.monitor.control
        control.thread = self._jobs = self._farewell = None
        try:
            sessions.after_task()
            if control.is_asked:
                # The cancellation of a query may still be on its way to one of these sessions.
                sessions.close()
            self._spares.return_sessions(sessions, generation)
        finally:
            then()


def _fulfil(future: Future[Any], function: Callable[[], Any]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(function())
        except BaseException as error:  # it is the caller's
            future.set_exception(error)
