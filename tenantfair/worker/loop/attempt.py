"""One attempt on the shared loop: the steps of `execute()`, with the call as an asyncio task between them.

The steps run on the loop where they involve no code of the project. Signal receivers, a backend's own
methods and the report of a failure may block or query, so they run in the attempt's companion thread.
So do the steps that read or encode a large payload.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from asgiref.sync import AsyncToSync, SyncToAsync, ThreadSensitiveContext, sync_to_async

from tenantfair.compat import signals, task_backends
from tenantfair.db.internals import adopt_locals, has_project_receivers
from tenantfair.execution.call import Call
from tenantfair.execution.context import Attempt, AttemptEnded
from tenantfair.execution.execute import Steps
from tenantfair.execution.leftovers import attempts, owners, processes
from tenantfair.runs import Outcome, Released
from tenantfair.worker.context import Context
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.loop.companion import Companion
from tenantfair.worker.loop.shared import SharedLoop, current_guest
from tenantfair.worker.loop.spares import Spares
from tenantfair.worker.loop.stalls import Guest

# How far the causes of an error are searched for a timeout.
_MOST_CAUSES: Final = 16
# The largest result that is encoded on the loop: its values, and the length of each string.
_MOST_VALUES: Final = 256
_LONGEST_TEXT: Final = 4096

Conclude = Callable[[HeldLease, Outcome, float], None]


class LoopAttempt:
    """Call `begin()` on the loop. The attempt gives its outcome to `conclude`, and then calls `on_end`."""

    def __init__(
        self,
        guest: Guest,
        conclude: Conclude,
        *,
        loop: SharedLoop,
        spares: Spares,
        on_end: Callable[[LoopAttempt], None],
    ) -> None:
        self.guest = guest
        self.control = guest.held.monitor.control
        self.control.delay = partial(loop.stalls.delay_of, guest)
        # Whether the task has ended, or is not going to be called.
        self.is_ending = False
        self._held: HeldLease = guest.held
        self._context: Context = guest.context
        self._conclude = conclude
        self._loop = loop
        self._spares = spares
        self._on_end = on_end

    def give_back(self) -> None:
        self._conclude(self._held, Released(self._held.lease, started=False), 0.0)
        self._on_end(self)

    def strand(self) -> None:
        """Cancel the task, whose loop is given up, and leave its outcome to `Timeouts`."""
        self._held.has_jobs = self._has_jobs
        self.control.is_abandoned = self.control.is_stranded = True
        self.control.ask()

    def _has_jobs(self) -> bool:
        # The job in which a backend's own methods surround the call only waits for the loop.
        executors = self.guest.jobs.copy().values()
        return any(not (self._needs_thread and each is self._companion) for each in executors)

    def begin(self) -> None:
        """Take the steps before the call."""
        held, config = self._held, self._context.config
        self._began_at = time.monotonic()
        self._owner = attempts.begin(self.control, self.control)
        self._caches = self._spares.take_caches()
        self._companion = Companion(held, config, self._spares)
        monitor = replace(held.monitor, excuses=self._excuses)
        attempt = Attempt(held.lease, using=config.using, monitor=monitor)
        self._steps = Steps(attempt, config.worker_id, self._caches)
        self._backend: Any = None
        with suppress(Exception):  # the steps abandon a run whose backend is missing
            self._backend = task_backends[held.lease.backend]
        # A backend of another package may have the same methods.
        self._needs_thread = getattr(self._backend, "_needs_thread", True)
        may_block = self._needs_thread or held.lease.lacks_payloads
        if may_block or has_project_receivers(signals.task_started, type(self._backend)):
            try:
                self._companion.run(self._begin_in_thread)
            except RuntimeError:  # the system has no thread
                self._finish(Released(held.lease, started=False), is_in_thread=False)
            return
        with config.naming_database():
            call = self._steps.before()
        if isinstance(call, Call):
            self._steps.context.run(self._start, call)
        else:
            self._finish(call, is_in_thread=False)

    def _begin_in_thread(self) -> None:
        if not isinstance(call := self._steps.before(), Call):
            self._finish(call, is_in_thread=True)
            return
        start = partial(self._loop.call_soon_threadsafe, self._start, call, context=self._steps.context)
        if self._needs_thread or self._companion.has_state:
            start()
        else:
            self._companion.leave(start)

    def _start(self, call: Call) -> None:
        """Create the task, in the attempt's context."""
        context = self._steps.context
        adopt_locals(context)
        # As `async with` would, but with our own executor, which older versions of asgiref do not take.
        self._sensitive = ThreadSensitiveContext()
        SyncToAsync.thread_sensitive_context.set(self._sensitive)
        SyncToAsync.context_to_thread_executor[self._sensitive] = self._companion
        owners.awaited.set(self._owner)
        current_guest.set(self.guest)
        self._loop.admit(self.guest, partial(self._spares.run_job, self._held))
        task = self._loop.create_task(self._call(call), context=context)
        task.add_done_callback(self._on_done, context=self._loop.own_context)

    async def _call(self, call: Call) -> Any:
        self.control.begin_awaiting(call.timeout)
        try:
            if self._needs_thread:
                # The backend's `async_to_sync()` brings the coroutine back to this loop.
                return await sync_to_async(call.as_function(self._follow_companion))()
            return await call.as_coroutine()
        except (Exception, asyncio.CancelledError, BaseExceptionGroup, AttemptEnded):
            await self._loop.wait_for_tasks(self.guest)
            raise
        finally:
            await self._loop.wait_for_jobs(self.guest)

    def _follow_companion(self) -> None:
        """Note the executor from which the companion takes its jobs while it waits in `async_to_sync()`."""
        executor = getattr(AsyncToSync.executors, "current", None)
        if executor is not None and (sessions := self._companion.sessions) is not None:
            sessions.submit = executor.submit

    def _on_done(self, task: asyncio.Task[Any]) -> None:
        self.is_ending = True
        self._loop.dismiss(self.guest)
        # From here on, asgiref gives the tasks that outlive the attempt a thread of its own.
        del SyncToAsync.context_to_thread_executor[self._sensitive]
        is_plain = not (
            task.cancelled()
            or task.exception() is not None
            or not _is_small(task.result())
            or self.control.is_asked
            or self.control.is_overdue
            or self._held.harm
            or self._companion.has_thread
            or processes.started_by(self._owner)
            or has_project_receivers(signals.task_finished, type(self._backend))
        )
        if not is_plain:
            with suppress(RuntimeError):  # the system has no thread
                self._companion.run(partial(self._end, task, is_in_thread=True))
                return
        with self._context.config.naming_database():
            self._end(task, is_in_thread=False)

    def _end(self, task: asyncio.Task[Any], *, is_in_thread: bool) -> None:
        context = self._steps.context
        if is_in_thread:
            context.run(adopt_locals, context)
        if (sessions := self._companion.sessions) is not None:
            sessions.is_ending = True
        context.run(owners.awaited.set, None)
        outcome = self._steps.after(partial(self.control.end_awaiting, task.result))
        self._finish(outcome, is_in_thread=is_in_thread)

    def _finish(self, outcome: Outcome, *, is_in_thread: bool) -> None:
        self.is_ending = True
        attempts.end(self._owner, outcome, may_block=is_in_thread)
        self._spares.return_caches(self._caches)
        if is_in_thread:
            self._companion.leave(partial(self._hand_in, outcome))
        else:
            self._hand_in(outcome)

    def _hand_in(self, outcome: Outcome) -> None:
        held = self._held
        try:
            if held.harm is not None:
                self._context.marks.add(held.lease, held.harm)
            # `Timeouts` gives a stranded run back, without the start that this outcome would spend.
            if not self.control.is_stranded:
                self._conclude(held, outcome, time.monotonic() - self._began_at)
        finally:
            del self._steps  # it leads back here, and a cycle would wait for the garbage collector
            self._on_end(self)

    def _excuses(self, error: BaseException) -> bool:
        """Also excuse a timeout of the task's own, as of an HTTP client, if another has blocked the loop."""
        was_held_up = not self.guest.strikes and self._loop.stalls.blocked_at > self._began_at
        if was_held_up and not self.control.is_overdue and _is_timeout(error):
            return True
        return self._held.monitor.excuses(error)


def _is_small(result: Any) -> bool:
    """Return whether `result` is certainly quick to encode. It calls no code of the project."""
    values = [result]
    for value in values:  # the list grows meanwhile
        if (kind := type(value)) in (list, tuple, dict):
            if len(values) + len(value) > _MOST_VALUES:
                return False
            values += [*value, *value.values()] if kind is dict else value
        elif not (
            value is None or kind in (bool, int, float) or (kind is str and len(value) <= _LONGEST_TEXT)
        ):
            return False
    return True


def _is_timeout(error: BaseException | None) -> bool:
    for _ in range(_MOST_CAUSES):
        if error is None or isinstance(error, TimeoutError):
            break
        is_group = isinstance(error, BaseExceptionGroup)
        error = error.exceptions[0] if is_group else error.__cause__ or error.__context__  # type: ignore[attr-defined]
    return isinstance(error, TimeoutError)
