"""Stops the call of a task from another thread, as far as Python can do that within a process."""

from __future__ import annotations

import asyncio
import ctypes
import math
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial, wraps
from traceback import clear_frames, walk_tb
from types import TracebackType
from typing import Any

from tenantfair.exceptions import TaskTimeout
from tenantfair.execution import locations, locks


class TaskInterrupted(BaseException):
    """Raised inside a task at its time limit, a cancel or the end of a drain. Clean up and re-raise it."""


class CallControl:
    """The state of one task's call, shared by the task's thread and the worker.

    `on_deadline` receives the deadline when the call begins (infinity without a limit), and 0 when it ends.
    """

    def __init__(self) -> None:
        self.on_deadline: Callable[[float], None] | None = None
        self.timeout: float | None = None
        # By `now()`.
        self.deadline = math.inf
        # When `soft_error` is to be raised in the task, which may catch it and go on.
        self.soft_deadline = math.inf
        self.soft_error: type[Exception] = TaskTimeout
        # On a shared event loop: returns for how long others have held that loop up.
        self.delay: Callable[[], float] | None = None
        # Whether the log has said that it waits for a connection.
        self.has_waited = False
        # The alias of the database whose full server it waits for now.
        self.awaited: str | None = None
        # Its shared event loop is given up, because another task blocks it.
        self.is_stranded = False
        # The identifier of the task's thread, while the call lasts. On a shared event loop it may have none.
        self.thread: int | None = None
        # That of a coroutine's event loop, unless that is shared.
        self.loop_thread: int | None = None
        # `STOP_GRACE` counts from `asked_at`, which the worker moves ahead for `CANCEL_GRACE`.
        self.is_asked, self.asked_at = False, 0.0
        # The worker has recorded an outcome without waiting for the call to end.
        self.is_abandoned = False
        # The call was interrupted because the worker ends. That costs its run no attempt.
        self.is_cut_off = False
        # The error record of a final failure, once the task's thread has begun to report it.
        self.reported_failure: dict[str, str] | None = None
        # By how much the deadline lies after the time limit, and whether the task knows that this has passed.
        self._grace, self.was_told = 0.0, False
        self._lock = threading.Lock()
        # How many threads are in `untimed()`, and what was left of both limits when the first came.
        self._waits, self._left = 0, (math.inf, math.inf)
        self._is_awaited = self._is_coroutine = self._is_interrupted = self._was_warned = False
        # Whether a cancellation or `interrupt()` has reached the call.
        self._was_stopped = False
        self._cancel: Callable[[], object] | None = None
        # The task's coroutine and the thread of its event loop, while it is awaited.
        self._coroutine: tuple[object, int] | None = None

    def call(self, function: Callable[[], Any], timeout: float | None) -> Any:
        """Return `function()`. Raise `TaskTimeout` if it raises or is stopped after `timeout`."""
        self._limit(timeout)
        return self._judge(function)

    @contextmanager
    def limited(self, hard: float | None, soft: float | None, soft_error: type[Exception]) -> Iterator[None]:
        """Replace the time limit from within the call, and set a soft limit for the block."""
        if hard is not None:
            self._limit(hard)
            self._publish()
        if soft is not None:
            self.soft_error, self.soft_deadline = soft_error, self.now() + soft
        try:
            yield
        finally:
            with self._lock:
                self.soft_deadline = math.inf

    def grant_grace(self, seconds: float) -> None:
        """Have the task stopped only `seconds` after its time limit. Later calls change nothing."""
        if not self._grace and self.now() < self.deadline < math.inf:
            with self._lock:
                if self.is_calling and not self._grace:
                    self._set_deadline(self.deadline + seconds)
                    self._grace = seconds

    def tell_time_is_up(self) -> bool:
        """Return whether the limit has passed. A task that then returns may have left its work half done."""
        self.was_told = self._is_past_limit
        return self.was_told

    @property
    def _is_past_limit(self) -> bool:
        return self.timeout is not None and self.now() >= self.deadline - self._grace

    def lift_limit(self) -> None:
        """Remove the time limit from within the call, even if it has passed."""
        if self.deadline != math.inf:
            self._set_deadline(math.inf)

    def begin_awaiting(self, timeout: float | None) -> None:
        """Note that the call begins on a shared event loop."""
        self._limit(timeout)
        self._is_awaited = True
        self.publish_deadline()

    def end_awaiting(self, result: Callable[[], Any]) -> Any:
        """End a call on a shared event loop as `call()` does. `result()` ends as the task did."""
        with self._lock:
            self._is_awaited = False
        return self._judge(result)

    def publish_deadline(self) -> None:
        """Tell `on_deadline` of the deadline of a call on a shared event loop. Others may move it."""
        with self._lock:
            if self._is_awaited:
                self._publish()

    def now(self) -> float:
        """Return the time by the call's own clock, which stands still while others hold its event loop up."""
        return time.monotonic() - self._delay()

    def _delay(self) -> float:
        return 0.0 if (delay := self.delay) is None else delay()

    def forget(self) -> None:
        """Drop what leads back to the attempt, so that it need not wait for the garbage collector."""
        if not (self.is_calling or self.is_abandoned):
            self.on_deadline = self.delay = self._cancel = None

    @property
    def is_calling(self) -> bool:
        return self.thread is not None or self._is_awaited

    def _limit(self, timeout: float | None) -> None:
        if timeout is not None:
            self.timeout, self.deadline = timeout, self.now() + timeout

    def _judge(self, function: Callable[[], Any]) -> Any:
        try:
            value = self._interruptible(function)
        except BaseException as error:
            if self._is_past_limit:
                raise timeout_error(self.timeout) from error
            if self.is_cut_off:
                raise TaskInterrupted from error
            raise
        finally:
            if self._is_interrupted or self._was_warned:
                locks.release_logging_locks()
            if self.on_deadline is not None:
                self.on_deadline(0.0)
        if self.was_stopped_late or self.was_told:
            raise timeout_error(self.timeout)
        if self.is_cut_off:
            # Its queries and processes were stopped, so it may have returned with its work half done.
            raise TaskInterrupted
        return value

    def _interruptible(self, function: Callable[[], Any]) -> Any:
        self._publish()
        try:
            try:
                self.thread = threading.get_ident()
                return function()
            except MemoryError as error:
                clear_frames(error.__traceback__)  # what they hold is needed to report the failure
                raise
            finally:
                self._leave()
        finally:
            # The one interruption may have hit the first `_leave()`. If it is still pending, it arrives here.
            self._leave()

    def _leave(self) -> None:
        with self._lock:
            self.thread = None

    def cancellable(
        self, function: Callable[..., Any], on_begin: Callable[[], None] | None = None
    ) -> Callable[..., Any]:
        """Wrap a coroutine function so that `ask()` cancels it. The coroutine first calls `on_begin`."""
        self._is_coroutine = True

        @wraps(function)
        async def run(*args: Any, **kwargs: Any) -> Any:
            if on_begin is not None:
                on_begin()
            if self.delay is None:
                self.loop_thread = threading.get_ident()
            if (task := asyncio.current_task()) is not None:
                self._cancel = partial(task.get_loop().call_soon_threadsafe, self._cancel_coroutine, task)
            if self.is_asked:
                raise asyncio.CancelledError
            self._coroutine = (coroutine := function(*args, **kwargs)), threading.get_ident()
            try:
                return await coroutine
            finally:
                self._coroutine = None

        return run

    def _cancel_coroutine(self, task: asyncio.Task[Any]) -> None:
        self._was_stopped |= self._coroutine is not None
        task.cancel()

    @contextmanager
    def untimed(self) -> Iterator[None]:
        """Keep the time of the block from counting towards the limits, while the task waits for others."""
        has_limit = self._waits or min(self.deadline, self.soft_deadline) < math.inf
        if not has_limit or not self.is_calling or self.is_overdue:
            yield
            return
        with self._lock:
            self._waits += 1
            if self._waits == 1:
                self._left = self.deadline - self.now(), self.soft_deadline - self.now()
                self.soft_deadline = math.inf
                self._set_deadline(math.inf)
        try:
            yield
        finally:
            with self._lock:
                self._waits -= 1
                if not self._waits:
                    self.soft_deadline = self.now() + self._left[1]
                    self._set_deadline(self.now() + self._left[0])

    def _set_deadline(self, deadline: float) -> None:
        self.deadline = deadline
        self._publish()

    def _publish(self) -> None:
        if self.on_deadline is not None:
            self.on_deadline(self.deadline + self._delay())

    @property
    def is_overdue(self) -> bool:
        """Whether the time limit and any grace have passed."""
        return self.timeout is not None and self.now() >= self.deadline

    @property
    def was_stopped_late(self) -> bool:
        """Whether the call is overdue and was interrupted or cancelled, so that its work may be half done."""
        return self.is_overdue and (self._was_stopped or self._was_warned)

    def ask(self) -> None:
        """Ask the task to end: a coroutine is cancelled, and a function can see it in its context."""
        self.is_asked, self.asked_at = True, self.asked_at or time.monotonic()
        if (cancel := self._cancel) is not None:
            with suppress(RuntimeError):  # its loop has closed
                cancel()

    def cut_off(self) -> bool:
        """Make a call that lasts raise `TaskInterrupted`, however it ends. Return True the first time."""
        with self._lock:
            if self.is_cut_off or not self.is_calling:
                return False
            self.is_cut_off = True
        return True

    @property
    def is_interruptible(self) -> bool:
        """Whether `interrupt()` would raise in the task, which may then leave any lock taken."""
        return self.thread is not None and not self._is_coroutine

    def interrupt(self) -> None:
        """Raise `TaskInterrupted` in a function's thread when it next runs Python code, at most once."""
        with self._lock:
            self._was_stopped |= self.is_calling
            if self.thread is not None and self.is_interruptible and not self._is_interrupted:
                self._is_interrupted = True
                _raise_in(self.thread, TaskInterrupted)

    @property
    def is_past_soft_limit(self) -> bool:
        return self.now() >= self.soft_deadline

    def interrupt_softly(self) -> None:
        """Raise `soft_error` in the task's thread when it next runs Python code, at most once."""
        with self._lock:
            is_due, self.soft_deadline = self.is_past_soft_limit, math.inf
            if is_due and self.thread is not None and not self._is_interrupted:
                self._was_warned = True
                _raise_in(self.thread, self.soft_error)

    @property
    def waits_for_lock(self) -> bool:
        return self.thread is not None and any(map(locks.waits_for_lock, (self.thread, self.loop_thread)))

    def stack(self) -> TracebackType | None:
        """Return where the task's thread is now, as a traceback."""
        frame, traceback = sys._current_frames().get(self.thread or 0), None
        while frame is not None and frame.f_code is not CallControl._interruptible.__code__:
            traceback = TracebackType(traceback, frame, frame.f_lasti, frame.f_lineno or 0)
            frame = frame.f_back
        return traceback

    def location(self) -> str:
        """Return in a few words where the call is now."""
        with suppress(Exception):  # a log line must not end the worker's or the process's own thread
            if (awaited := self._coroutine) is not None:
                return locations.describe(locations.of_coroutine(*awaited, self.thread))
            return locations.describe([frame for frame, _ in walk_tb(self.stack())])
        return locations.UNKNOWN


def _raise_in(thread: int, error: type[BaseException]) -> None:
    """Raise `error` in `thread`, and also raise and catch an exception in this thread.

    Before Python 3.13, all threads share the flag that marks an exception as pending. It would stay set while
    the task sleeps, and 3.11 then spins in any traced thread. Catching one here clears it. The task's thread
    sets it again when it takes the GIL.
    """
    with suppress(TaskInterrupted):
        for target, kind in ((thread, error), (threading.get_ident(), TaskInterrupted)):
            if not ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(target), ctypes.py_object(kind)):
                return  # the interpreter knows no such thread: under gevent it is a greenlet
        while True:
            time.sleep(0)


def timeout_error(timeout: float | None) -> TaskTimeout:
    """Return the error of an attempt that has exceeded `timeout` seconds."""
    limit = "" if timeout is None else f" of {timeout:g} s"
    return TaskTimeout(f"the task exceeded its time limit{limit}")
