"""Runs a shared loop in a thread, and deals with the coroutine that blocks it.

    after half a second        its run is named in the log
    after STOP_GRACE in all    its tenant is marked, so that its next runs are isolated
    after FREEZE_TIMEOUT       the loop is given up: the other runs are given back and the process replaced

The last also happens `STOP_GRACE` after its time limit or the loss of its run. `Timeouts` treats the blocking
task itself as any other. If the code that blocks belongs to no attempt, all runs on the loop are suspected.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from tenantfair.execution import leftovers
from tenantfair.execution.interrupting import in_thread
from tenantfair.runs.notifying.log_facts import run_facts
from tenantfair.worker.config import WorkerConfig, worker_log
from tenantfair.worker.loop.attempt import Conclude, LoopAttempt
from tenantfair.worker.loop.shared import SharedLoop
from tenantfair.worker.loop.spares import Spares
from tenantfair.worker.loop.stalls import Guest, Turn
from tenantfair.worker.system import allocator

_CHECK_SECONDS: Final = 0.2
# A check that comes this long after the last was held up by the GIL or the system, as the loop may be.
_LATE_SECONDS: Final = 2 * _CHECK_SECONDS
# After how many checks a task is named, and after how many at the earliest anything follows from it.
_NAMING_CHECKS: Final = 2
_FEWEST_CHECKS: Final = 5
# How long the tasks that runs have shared get to end when the loop closes.
_CLOSING_SECONDS: Final = 0.5


class Host:
    """A loop and the attempts on it. Raises `RuntimeError` or `OSError` if the system cannot start it."""

    def __init__(self, config: WorkerConfig, spares: Spares) -> None:
        self.log = worker_log(config.worker_id)
        self._config = config
        self._spares = spares
        self._loop = SharedLoop()
        self._attempts: set[LoopAttempt] = set()
        self._unstarted: deque[LoopAttempt] = deque()
        # Whether the loop has been told of unstarted attempts and has not yet looked for them.
        self._is_called = False
        # Guards `_is_closing` against new attempts.
        self._lock = threading.Lock()
        self._is_closing = False
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._work, name="tenantfair-loop", daemon=True)
        try:
            threading.Thread(target=self._watch, name="tenantfair-loop-watch", daemon=True).start()
            self._thread.start()
        except RuntimeError:
            self._closed.set()
            self._loop.close()
            raise

    def launch(self, guest: Guest, conclude: Conclude) -> bool:
        """Begin an attempt, from any thread. Return False if the loop takes no more."""
        with self._lock:
            if self._is_closing:
                return False
            attempt = LoopAttempt(guest, conclude, loop=self._loop, spares=self._spares, on_end=self._forget)
            self._attempts.add(attempt)
            self._unstarted.append(attempt)
            if not self._is_called:
                self._is_called = True
                self._loop.call_soon_threadsafe(self._begin_all, context=self._loop.own_context)
        return True

    def give_back_unstarted(self) -> None:
        for attempt in self._take_unstarted():
            attempt.give_back()

    def close(self) -> None:
        """Take no more attempts, and close the loop after the last."""
        with self._lock:
            self._is_closing = True
        self._stop_if_done()

    def join(self, seconds: float) -> bool:
        """Wait until the loop has closed; return False if that takes longer than `seconds`."""
        self._thread.join(seconds)
        return not self._thread.is_alive()

    def _take_unstarted(self) -> Iterator[LoopAttempt]:
        with suppress(IndexError):
            for _ in range(len(self._unstarted)):
                yield self._unstarted.popleft()

    def _begin_all(self) -> None:
        self._is_called = False
        for attempt in self._take_unstarted():
            self._loop.stalls.pass_turn(None)  # or many starts in a row would count as a block
            attempt.begin()

    def _forget(self, attempt: LoopAttempt) -> None:
        self._attempts.discard(attempt)
        allocator.note_task_end()
        self._stop_if_done()

    @property
    def _is_done(self) -> bool:
        return self._is_closing and not self._attempts

    def _stop_if_done(self) -> None:
        if self._is_done:
            with suppress(RuntimeError):  # it has closed
                self._loop.call_soon_threadsafe(self._loop.stop)

    @leftovers.watching()
    def _work(self) -> None:
        loop = self._loop
        # A task's `SystemExit`, `KeyboardInterrupt` or `loop.stop()` ends `run_forever()`, but no other task.
        while not self._is_done:
            with suppress(BaseException):
                loop.run_forever()
        with suppress(BaseException):
            loop.run_until_complete(_end_shared_tasks())
        loop.close()
        self._closed.set()

    def _watch(self) -> None:
        """Count checks and not time: while the process is frozen or paused, no task is at fault."""
        settings, stalls = self._config.settings, self._loop.stalls
        grace, patience = _checks(settings.stop_grace), _checks(settings.freeze_timeout)
        last, blocked, overdue = None, 0, 0
        checked_at = time.monotonic()
        while not self._closed.wait(_CHECK_SECONDS):
            previous, checked_at = checked_at, time.monotonic()
            for attempt in self._attempts.copy():
                if attempt.control.timeout is not None:
                    attempt.control.publish_deadline()
            if (turn := stalls.turn) is None or turn is not last:
                last, blocked, overdue = turn, 0, 0
                continue
            blocked += 1
            # A late check blames nobody. It counts towards giving up, because the turn may hold the GIL.
            if checked_at - previous < _LATE_SECONDS:
                stalls.blocked_at = time.monotonic()
                if turn.guest is not None:
                    self._strike(turn.guest, grace)
            if turn.guest is not None:
                overdue += turn.guest.held.monitor.control.is_asked
            elif blocked == _NAMING_CHECKS:
                self.log.warning("loop_blocked", "A callback blocks the event loop, at %s", self._location())
            if overdue >= grace or blocked >= patience:
                self._give_up(turn)
                return

    def _strike(self, guest: Guest, grace: int) -> None:
        guest.strikes += 1
        if guest.strikes == _NAMING_CHECKS:
            lease, message = guest.held.lease, "Run %s of %s blocks the event loop, at %s"
            with guest.context.config.naming_database():
                self.log.warning(
                    "loop_blocked",
                    message,
                    lease.run_id,
                    lease.task_path,
                    self._location(),
                    **run_facts(lease),
                )
        if guest.strikes == grace:
            self._mark(guest)

    def _location(self) -> str:
        frame = sys._current_frames().get(self._thread.ident or 0)
        return "an unknown place" if frame is None else f"{frame.f_code.co_filename}:{frame.f_lineno}"

    def _mark(self, guest: Guest) -> None:
        held = guest.held
        if self._config.owns_process and held.harm is None:
            held.harm = "blocked"
            in_thread(guest.context.marks.add, held.lease, held.harm)

    def _give_up(self, turn: Turn) -> None:
        """Leave the loop to the task that blocks it, and strand the others."""
        self.close()
        attempts = self._attempts.copy()
        if turn.guest is not None:
            self._mark(turn.guest)
        if self._config.owns_process:
            # A new loop in this process could not use the clients that are bound to this one.
            for guest in filter(None, [turn.guest, *(attempt.guest for attempt in attempts)]):
                guest.context.databases.note_damage()
        self.log.error("loop_abandoned", "The event loop stays blocked; its other runs are given back")
        self.give_back_unstarted()
        if turn.guest is None and self._config.owns_process:
            self._suspect_all()
        for attempt in attempts:
            if attempt.guest is not turn.guest and not attempt.is_ending:
                attempt.strand()

    def _suspect_all(self) -> None:
        """Have the runs start again isolated, or the guilty one would block the next worker's loop too."""
        guests = (attempt.guest for attempt in self._attempts.copy() if not attempt.is_ending)
        runs = ((guest.context.marks, guest.held.lease) for guest in guests)
        distinct = {(marks, lease.tenant_id, lease.task_path): (marks, lease) for marks, lease in runs}
        for marks, lease in distinct.values():
            marks.add(lease, "suspected")


def _checks(seconds: float) -> int:
    return max(round(seconds / _CHECK_SECONDS), _FEWEST_CHECKS)


async def _end_shared_tasks() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    tasks.add(asyncio.create_task(asyncio.get_running_loop().shutdown_asyncgens()))
    await asyncio.wait(tasks, timeout=_CLOSING_SECONDS)
