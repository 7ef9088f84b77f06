"""Runs leases in threads, one each; a thread is started when none is idle.

One idle thread at a time is woken: it takes up a lease, wakes the next while there are others, and begins.
So a thread is always on its way to the next lease, and short tasks are run by few threads, one after the
other.

Python cannot clear what libraries keep in thread-locals. So a thread whose tasks have used any does not run a
lease of another tenant: it hands the lease, its database sessions and its cache backends to a new thread and
ends. Each tenantless run counts as a tenant of its own.
"""

from __future__ import annotations

import logging
import queue
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from typing import Final

from tenantfair.core.errors import bounded
from tenantfair.execution import execute
from tenantfair.execution.connections import TaskConnections
from tenantfair.execution.isolation import SharedCaches, ThreadLocalWatch
from tenantfair.runs import Outcome, Released, Retry
from tenantfair.runs.log_facts import about
from tenantfair.telemetry.failures import report_failure
from tenantfair.telemetry.logs import log_safely
from tenantfair.worker.leases import HeldLease

logger = logging.getLogger("tenantfair.worker")

# For when the attempt leaves no outcome at all.
_LOST: Final = {
    "exception_class_path": "tenantfair.exceptions.TenantFairError",
    "traceback": "the attempt ended without an outcome",
}

OnOutcome = Callable[[HeldLease, Outcome, float], None]


@dataclass(slots=True)
class _Slot:
    """What a thread hands to the thread that replaces it."""

    number: int
    # How many recoveries of the databases its sessions are newer than.
    recoveries: int = 0
    connections: TaskConnections = field(default_factory=TaskConnections)
    caches: SharedCaches = field(default_factory=SharedCaches)


class Executor:
    """Starts leases in the order of their launch and hands each outcome to `on_outcome`.

    Idle sessions are closed whenever `recoveries()` has changed: they date from before an outage.
    """

    def __init__(
        self,
        *,
        worker_id: str,
        on_outcome: OnOutcome,
        recoveries: Callable[[], int] = lambda: 0,
        naming_database: Callable[[str], AbstractContextManager[object]] = nullcontext,
    ) -> None:
        self._recoveries = recoveries
        self._naming_database = naming_database
        self._worker_id = worker_id
        self._on_outcome = on_outcome
        self._lock = threading.Lock()
        self._unstarted: deque[HeldLease] = deque()
        # What an idle thread waits for: True to look for leases, False to end.
        self._calls: queue.SimpleQueue[bool] = queue.SimpleQueue()
        # Whether a thread has been woken and has not yet looked for a lease.
        self._called = False
        # The present thread of each slot.
        self._threads: list[threading.Thread] = []
        # Idle threads less the leases that wait for one.
        self._spare = 0

    def launch(self, held: HeldLease) -> None:
        """Have `held` run. `RuntimeError` when the system has no thread for it; then nothing has begun."""
        with self._lock:
            if self._spare > 0:
                self._spare -= 1
            else:
                self._threads.append(self._start(len(self._threads)))
            self._unstarted.append(held)
        self._call()

    def take_unstarted(self) -> list[HeldLease]:
        """Return, and forget, the leases that no thread has taken up yet."""
        taken: list[HeldLease] = []
        while True:
            try:
                taken.append(self._unstarted.popleft())
            except IndexError:
                return taken

    def stop(self, seconds: float) -> bool:
        """End the threads, each after its task; False when some last longer than `seconds`."""
        with self._lock:
            numbers = range(len(self._threads))
        for _ in numbers:
            self._calls.put(False)
        deadline = time.monotonic() + seconds
        for number in numbers:
            # A thread may be replaced while it is waited for.
            while (thread := self._threads[number]).is_alive() or thread is not self._threads[number]:
                if (left := deadline - time.monotonic()) <= 0:
                    return False
                thread.join(left)
        return True

    def _start(
        self, number: int, slot: _Slot | None = None, first: HeldLease | None = None
    ) -> threading.Thread:
        thread = threading.Thread(
            target=self._work, args=[number, slot, first], name=f"tenantfair-task-{number + 1}", daemon=True
        )
        thread.start()
        return thread

    def _work(self, number: int, slot: _Slot | None, first: HeldLease | None) -> None:
        watch = ThreadLocalWatch()
        slot = slot or _Slot(number)
        held = first or self._next()
        while held is not None:
            tenant_id, using = held.lease.tenant_id, held.using
            with self._naming_database(held.using):
                self._run(held, slot)
            if (held := self._next()) is None:
                break
            is_same_tenant = tenant_id is not None and (tenant_id, using) == (
                held.lease.tenant_id,
                held.using,
            )
            if not is_same_tenant and not watch.is_clean():
                if self._hand_over(slot, held):
                    return
                break
        slot.connections.close()

    def _hand_over(self, slot: _Slot, held: HeldLease) -> bool:
        """Have a new thread go on with `held`; give its run back when the system has no thread."""
        try:
            # Under the lock, or the new thread could be replaced in turn before it is listed.
            with self._lock:
                self._threads[slot.number] = self._start(slot.number, slot, held)
        except RuntimeError:
            log_safely(
                logger,
                logging.ERROR,
                "Run %s could not be started: the system has no thread for it",
                held.lease.run_id,
                extra=about("launch_failed", held.lease, self._worker_id),
            )
            self._on_outcome(held, Released(held.lease, started=False), 0.0)
            return False
        return True

    def _call(self) -> None:
        """Wake an idle thread to look for leases. Call it after adding one."""
        if not self._called:
            self._called = True
            self._calls.put(True)

    def _next(self) -> HeldLease | None:
        """Wait for a lease that no thread has taken up; None once the executor stops."""
        while True:
            try:
                held = self._unstarted.popleft()
            except IndexError:
                if not self._calls.get():
                    return None
                self._called = False
            else:
                if self._unstarted:
                    self._call()
                return held

    def _run(self, held: HeldLease, slot: _Slot) -> None:
        started = time.monotonic()
        outcome: Outcome = Retry(held.lease, _LOST)
        try:
            try:
                if slot.recoveries != (recoveries := self._recoveries()):
                    slot.recoveries = recoveries
                    slot.connections.close()
                slot.connections.before_task()
                outcome = execute(
                    held.lease,
                    using=held.using,
                    worker_id=self._worker_id,
                    monitor=held.monitor,
                    caches=slot.caches,
                )
            finally:
                slot.connections.after_task()
                if held.monitor.control.is_asked:
                    # The cancellation of a query may still be on its way to one of these sessions.
                    slot.connections.close()
        except BaseException as error:  # the last resort: the lease must get an outcome
            report_failure(
                logger,
                "Run %s: the worker failed around the task",
                held.lease.run_id,
                error=bounded(error),
                extra=about("executor_failed", held.lease, self._worker_id),
                tenant_id=held.lease.tenant_id,
                level=logging.CRITICAL,
            )
        finally:
            with self._lock:
                self._spare += 1
            self._on_outcome(held, outcome, time.monotonic() - started)
