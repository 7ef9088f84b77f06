"""The thread that runs the synchronous code of an attempt on the shared loop, once the attempt has any.

The thread then stays until the attempt ends, because the next query may rely on its connection objects.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any

from tenantfair.execution import leftovers
from tenantfair.execution.connections.sharing import SharingSessions
from tenantfair.execution.thread_state import ThreadLocalWatch
from tenantfair.utils.own_connections import own_connections
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.loop.spares import Spares


class Companion(Executor):
    """Runs jobs in the order of their arrival. The first starts its thread, and `leave()` ends that."""

    def __init__(self, held: HeldLease, config: WorkerConfig, spares: Spares) -> None:
        self._held = held
        self._config = config
        self._spares = spares
        self._lock = threading.Lock()
        self._jobs: queue.SimpleQueue[Callable[[], object]] | None = None
        self._watch: ThreadLocalWatch | None = None
        # Those of its thread, while it has one.
        self.sessions: SharingSessions | None = None
        self._farewell: Callable[[], object] | None = None

    @property
    def has_thread(self) -> bool:
        return self._jobs is not None

    @property
    def has_state(self) -> bool:
        """Whether later code may need this very thread, for a connection or a thread-local. Ask in a job."""
        is_connected = any(each.connection is not None for each in own_connections())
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
        control = self._held.monitor.control
        with leftovers.watching(), self._config.naming_database():
            sessions = self.sessions = self._spares.sessions_for(self._held)
            sessions.submit = jobs.put
            try:
                sessions.open()
            finally:
                # Also after an error, or the attempt would never end.
                control.thread = threading.get_ident()
                while self._farewell is None:
                    jobs.get()()
                self._end(sessions, self._farewell)

    def _end(self, sessions: SharingSessions, then: Callable[[], object]) -> None:
        self._held.monitor.control.thread = self.sessions = self._jobs = self._farewell = None
        try:
            sessions.close()
        finally:
            then()


def _fulfil(future: Future[Any], function: Callable[[], Any]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(function())
        except BaseException as error:  # it is the caller's
            future.set_exception(error)
