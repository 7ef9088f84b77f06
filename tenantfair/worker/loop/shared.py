"""An event loop that knows for which attempt each of its tasks, callbacks and jobs works."""

from __future__ import annotations

import asyncio
import selectors
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context, ContextVar
from functools import partial
from typing import Any, Final

from tenantfair.execution.leftovers.attempts import CHECK_SECONDS
from tenantfair.worker.loop.stalls import Guest, Stalls

# Set in the context of a call, and so inherited by whatever that schedules.
current_guest: Final[ContextVar[Guest | None]] = ContextVar("tenantfair_guest", default=None)


class _Selector(selectors.DefaultSelector):
    """Reports the rounds of its loop."""

    def __init__(self, stalls: Stalls) -> None:
        super().__init__()
        self._stalls = stalls

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self._stalls.end_round()
        try:
            return super().select(timeout)
        finally:
            self._stalls.begin_round()


class SharedLoop(asyncio.SelectorEventLoop):
    """Gives each guest what it would have of a loop of its own: its tasks and its default executor."""

    def __init__(self) -> None:
        self.stalls = Stalls()
        # For the worker's own callbacks. It lasts, because Django keeps the task backends in it.
        self.own_context = Context()
        self._tasks: dict[Guest, set[asyncio.Task[Any]]] = {}
        self._job_runners: dict[Guest, Callable[..., Any]] = {}
        self._executors: dict[Guest, tuple[ThreadPoolExecutor, set[Future[Any]]]] = {}
        self._executors_lock = threading.Lock()
        super().__init__(_Selector(self.stalls))

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]
        """Schedule `callback` as a turn of its guest."""
        return super().call_soon(self._take_turn, callback, *args, context=context)

    def call_soon_threadsafe(self, callback: Any, *args: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]
        return super().call_soon_threadsafe(self._take_turn, callback, *args, context=context)

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> asyncio.TimerHandle:  # type: ignore[override]
        return super().call_at(when, self._take_turn, callback, *args, context=context)

    def _take_turn(self, callback: Callable[..., object], *args: Any) -> None:
        # What outlives its attempt, such as a shared client, works for any tenant.
        if (guest := current_guest.get()) not in self._tasks:
            self.stalls.pass_turn(None)
            callback(*args)
            return
        if guest.held.monitor.control.is_stranded and not guest.is_evicted:
            # Before its next step: its run may have started elsewhere.
            guest.is_evicted = True
            for task in self._tasks[guest]:
                task.cancel()
        self.stalls.pass_turn(guest)
        try:
            callback(*args)
        finally:
            self.stalls.pass_turn(None)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        """Create a task that belongs to the current guest."""
        task: asyncio.Task[Any] = super().create_task(coro, **options)
        if (guest := current_guest.get()) in self._tasks:
            self._tasks[guest].add(task)
            task.add_done_callback(self._tasks[guest].remove)
        return task

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        """Run `func` in a thread, by default in one of the current guest's own.

        In a shared executor one tenant's jobs would delay all others, and their lookups of host names.
        """
        if (guest := current_guest.get()) is None:
            return super().run_in_executor(executor, func, *args)
        if executor is None and guest in self._job_runners:
            func = partial(self._job_runners[guest], func)
        job = self._submit(guest, func, *args) if executor is None else executor.submit(func, *args)
        guest.jobs[job] = executor
        job.add_done_callback(guest.jobs.pop)
        return asyncio.wrap_future(job, loop=self)

    def _submit(self, guest: Guest, func: Any, *args: Any) -> Future[Any]:
        with self._executors_lock:
            own, jobs = self._executors.get(guest) or (ThreadPoolExecutor(), set())
            jobs.add(job := own.submit(func, *args))
            self._executors[guest] = own, jobs
        job.add_done_callback(partial(self._end_job, guest))
        return job

    def _end_job(self, guest: Guest, job: Future[Any]) -> None:
        with self._executors_lock:
            own, jobs = self._executors[guest]
            jobs.remove(job)
            if not jobs:
                del self._executors[guest]
                own.shutdown(wait=False)

    def admit(self, guest: Guest, run_job: Callable[..., Any]) -> None:
        """Note the tasks that `guest` creates from now on. `run_job` calls its default executor's jobs."""
        self._tasks[guest] = set()
        self._job_runners[guest] = run_job

    def dismiss(self, guest: Guest) -> None:
        del self._tasks[guest], self._job_runners[guest]

    async def wait_for_tasks(self, guest: Guest) -> None:
        """Let the other tasks of a guest that has failed end, so that they do not run beside its retry.

        None is cancelled, because it may be the reader of a client that runs share. The wait lasts for
        `STOP_GRACE`. A guest that is being stopped goes on waiting, and so counts as stuck.
        """
        control = guest.held.monitor.control
        until = self.time() + guest.context.config.settings.stop_grace
        while (left := self._tasks[guest] - {asyncio.current_task()}) and not control.is_abandoned:
            if self.time() > until and not control.is_asked:
                break
            with suppress(asyncio.CancelledError), control.untimed():
                await asyncio.wait(left, timeout=CHECK_SECONDS)

    async def wait_for_jobs(self, guest: Guest) -> None:
        """Wait for the jobs of the guest's default executor, as `asyncio.run()` does."""
        with self._executors_lock:
            jobs = list(self._executors[guest][1]) if guest in self._executors else []
        for job in jobs:
            while not job.done():
                with suppress(BaseException):  # the job's own, or a cancellation
                    await asyncio.wrap_future(job)
