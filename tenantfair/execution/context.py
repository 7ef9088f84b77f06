"""What a running task sees of its run: the context of `takes_context`.

`snooze()`, `wait()` and `yield_()` raise a `BaseException`, so a task's own `except Exception` does not catch
it. It rolls back a `transaction.atomic()` block like any exception, so call them outside one.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from functools import partial
from threading import Event
from typing import Any, NoReturn
from uuid import UUID

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation
from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils.functional import Promise

from tenantfair import metrics, runs
from tenantfair.claim.records import Lease
from tenantfair.compat import (
    AnyTaskContext,
    AnyTaskResult,
)
from tenantfair.conf import get_settings
from tenantfair.core import payloads, values
from tenantfair.current import run_metadata
from tenantfair.db import sqlstates
from tenantfair.exceptions import InvalidRun, StaleClaim, TaskTimeout
from tenantfair.execution import frames
from tenantfair.execution.control import CallControl
from tenantfair.execution.ended import Ended, read_end
from tenantfair.runs import UNSET, Outcome
from tenantfair.runs.attempts.leases import save_state, saved_checkpoint
from tenantfair.runs.attempts.progress import Meter, checked
from tenantfair.runs.outcomes import retry_backoff


@dataclass(frozen=True, kw_only=True, slots=True)
class LeaseMonitor:
    """What the worker knows about a lease while its task runs.

    `lost` is set once the worker has lost the lease, and `draining` once it has been asked to stop.
    `excuses(error)` tells whether the task raised `error` because the database was away.
    `control` lets the worker stop the task, and `meter` has its progress. Without `expects_other_code`, no
    other version of the task will come, so arguments that do not fit fail the run at once.
    `backoff(failures)` is the wait before a retry, for tasks without a `retry_backoff`.
    """

    excuses: Callable[[BaseException], bool] = field(default=lambda error: False, repr=False)
    lost: Event = field(default_factory=Event)
    draining: Event = field(default_factory=Event)
    control: CallControl = field(default_factory=CallControl, repr=False)
    meter: Meter = field(default_factory=Meter, repr=False)
    expects_other_code: bool = True
    backoff: Callable[[int], timedelta] = field(default=retry_backoff, repr=False)


class AttemptEnded(BaseException):
    """Ends an attempt with `outcome` when a task snoozes, waits or yields. Tasks must not catch it."""

    def __init__(self, outcome: Outcome) -> None:
        self.outcome = outcome
        super().__init__(type(outcome).__name__.lower())


class Attempt:
    """One attempt at a run: its lease, which checkpoints update, and how many signals the task has read."""

    def __init__(self, lease: Lease, *, using: str | None, monitor: LeaseMonitor) -> None:
        self.using = using or lease.database or get_settings().database
        self.monitor = monitor
        # The exceptions with which the task has ended.
        self.raised: list[BaseException] = []
        self.taken = 0
        self._first_state = lease.state
        # The checkpoints that have that state.
        self._unchanged = {lease.checkpoint_seq}
        self._lease = self._committed = lease
        # The connection of the last checkpoint. It is kept because a coroutine's thread has another one.
        self._saved_on: BaseDatabaseWrapper | None = None
        # The leases from checkpoints in an atomic block, by number, until it commits or rolls back.
        self._uncommitted: dict[int, Lease] = {}
        self._renewed_at = 0.0
        self._verdict: tuple[BaseException, bool] | None = None

    def is_excused(self, error: BaseException) -> bool:
        """Return whether an outage explains `error`. The monitor is asked once, because it counts excuses."""
        if self._verdict is None or self._verdict[0] is not error:
            is_cut_off = self.monitor.control.is_cut_off and not isinstance(error, TaskTimeout)
            # A full server is no outage, and the task has waited for it already.
            is_excused = is_cut_off or (not sqlstates.is_refusal(error) and self.monitor.excuses(error))
            self._verdict = error, is_excused
        return self._verdict[1]

    def note_failure(self, error: BaseException) -> None:
        """Receive the exception that fails this attempt. A worker keeps none, because it holds memory."""

    def release_errors(self) -> None:
        """Free what the task's exceptions hold. Call it once the attempt has its outcome."""
        self._verdict = None
        while self.raised:
            frames.release(self.raised.pop())

    @property
    def lease(self) -> Lease:
        """The lease as the last checkpoint left it; one whose transaction was rolled back does not count."""
        if self._uncommitted and self._saved_on is not None and not self._saved_on.in_atomic_block:
            self._read_checkpoint()
        return self._lease

    @property
    def state(self) -> Any:
        """The state for the task, which may change it in place."""
        if (state := self.lease.state) is self._first_state:
            self._first_state = deepcopy(state)
        return state

    def should_yield(self) -> bool:
        """Return whether the task should end its attempt. A task that asks gets time to finish its step."""
        monitor = self.monitor
        monitor.control.grant_grace(get_settings().stop_grace)
        return monitor.control.tell_time_is_up() or monitor.draining.is_set() or monitor.lost.is_set()

    def may_end_late(self, outcome: Outcome) -> bool:
        """Return whether `outcome` counts after the time limit, so that the attempt is no timeout."""
        control = self.monitor.control
        match outcome:
            case runs.Yielded():
                return self._has_changed(outcome.state)
            case runs.Snoozed():  # in answer to `should_yield()`, it is a yield with a delay
                may_count = not control.was_told or self._has_changed(outcome.state)
                return may_count and not control.was_stopped_late
        return isinstance(outcome, runs.Waiting) and not control.was_stopped_late

    def _has_changed(self, state: Any) -> bool:
        """Return whether the next attempt would begin with another state than this one."""
        if state is UNSET:
            return self.lease.checkpoint_seq not in self._unchanged
        return bool(state != self._first_state)

    def save(self, state: Any) -> None:
        """Store `state` and continue with the updated lease."""
        text = payloads.encode(state, what="state")
        stored = json.loads(text)
        saved_at = time.monotonic()
        try:
            sequence = self._checkpoint(text)
        except StaleClaim:
            metrics.increment("tenantfair_fences_lost_total", operation="checkpoint")
            raise
        self._lease = self.lease._replace(state=stored, checkpoint_seq=sequence)
        if stored == self._first_state:
            self._unchanged.add(sequence)
        else:
            self._unchanged.discard(sequence)
        self._saved_on = connections[self.using]
        if self._saved_on.in_atomic_block:
            self._uncommitted[sequence] = self._lease
            self._saved_on.on_commit(partial(self._keep, self._lease))
            # No heartbeat can renew the lease while the block locks its row, so renew it at the commit. An
            # error there is harmless, because the next heartbeat renews it too.
            self._saved_on.on_commit(partial(self._renew_old, saved_at), robust=True)
        else:
            self._keep(self._lease)

    def _checkpoint(self, text: str) -> int:
        """Save a checkpoint. If earlier ones were rolled back, continue from the last one that is stored."""
        try:
            return save_state(self.monitor.meter.added_to(self.lease), text, using=self.using)
        except StaleClaim:
            known = {self._committed.checkpoint_seq: self._committed, **self._uncommitted}
            saved = known.get(saved_checkpoint(self._committed, using=self.using))
            if saved is None or saved is self._lease:
                raise
            self._lease = saved
        return save_state(saved, text, using=self.using)

    def _keep(self, lease: Lease) -> None:
        self._committed = lease
        self._uncommitted.pop(lease.checkpoint_seq, None)

    def _read_checkpoint(self) -> None:
        """Read the checkpoint number from the database after a block whose commit hook did not run.

        Usually the block was rolled back. But the hook is also skipped if an earlier one raises, or if the
        reply to the commit is lost.
        """
        self._lease = self._committed
        try:
            stored = saved_checkpoint(self._committed, using=self.using)
        except (Error, SynchronousOnlyOperation):  # offline, or in a coroutine: the next call retries
            return
        self._lease = self._committed = self._uncommitted.get(stored, self._committed)
        self._uncommitted.clear()

    def _renew_old(self, saved_at: float) -> None:
        """Extend the lease after a block that lasted longer than a heartbeat since its checkpoint."""
        if time.monotonic() - max(saved_at, self._renewed_at) > get_settings().heartbeat_seconds:
            runs.heartbeat([self._committed], using=self.using)
            self._renewed_at = time.monotonic()


class RunContext(AnyTaskContext):
    """The framework's `TaskContext` with the run behind it.

    `attempt` is the framework's: how many starts the run has had, this one included, at most the 32 that are
    remembered. State is any JSON value; one that cannot be stored raises `InvalidPayload` and changes
    nothing.
    """

    running: Attempt

    def __init__(self, *, task_result: AnyTaskResult, running: Attempt) -> None:
        super().__init__(task_result=task_result)
        object.__setattr__(self, "running", running)

    @property
    def run_id(self) -> UUID:
        """The run's id, also as text in `task_result.id`."""
        return self.running.lease.run_id

    @property
    def tenant_id(self) -> str | None:
        """The tenant the run belongs to, None in the tenantless scope."""
        return self.running.lease.tenant_id

    @property
    def tick(self) -> datetime | None:
        """The tick of the periodic task that enqueued the run, None for any other run."""
        return self.running.lease.tick

    @property
    def batch_id(self) -> UUID | None:
        """The batch of a member or of an `on_failure` run, None for any other run."""
        return self.running.lease.batch_id

    @property
    def metadata(self) -> dict[str, Any]:
        """A copy of the metadata that the run was enqueued with."""
        return run_metadata.decoded(self.running.lease.metadata)

    @property
    def ended(self) -> Ended:
        """The end that an `on_end` task is told of. Raises `InvalidRun` in any other run."""
        if (stored := self.running.lease.followed_end) is None:
            raise InvalidRun("context.ended is only for a run that follows the end of another, by on_end=")
        return read_end(stored)

    @property
    def state(self) -> Any:
        """The state saved last, None when none has been."""
        return self.running.state

    @property
    def signals(self) -> list[Any]:
        """The payloads sent to the run, oldest first, as of the start of this attempt.

        Reading them consumes them: a `wait()` or `snooze()` that ends this attempt removes them, but a
        failure or a `yield_()` does not. While any signal is unread, a wait ends at once and the run starts
        again. The retries of an attempt that has `timed_out` see none either.
        """
        pending = [] if self.timed_out else self.running.lease.signals
        self.running.taken = len(pending)
        return list(pending)

    @property
    def timed_out(self) -> bool:
        """Whether the last `wait()` has reached its end without a signal. It stays so for retries."""
        return self.running.lease.has_waited_out

    def checkpoint(self, state: Any) -> None:
        """Save `state` for later attempts, and extend the lease.

        Raises `StaleClaim` if this attempt has lost the run; the task should then stop. Inside
        `transaction.atomic()` the state is saved only if the block commits, and the run stays locked until
        then.
        """
        self.running.save(state)

    async def acheckpoint(self, state: Any) -> None:
        """`checkpoint()` for coroutines."""
        await sync_to_async(self.checkpoint, thread_sensitive=True)(state)

    def progress(
        self, done: float | Decimal, total: float | Decimal | None = None, *, message: str | Promise = ""
    ) -> None:
        """Say how far this attempt is, for `runs.status()`. Makes no query, so any thread may call it often.

        The worker stores the latest values about once a second, outside the task's transaction. The message
        is cut to 200 characters, and the numbers are rounded down. Raises `InvalidRun` unless they are
        finite and zero or more.
        """
        self.running.monitor.meter.latest = checked(done, total, message)

    def still_owner(self) -> bool:
        """Return False once the worker knows that it has lost the run. Makes no query."""
        return not self.running.monitor.lost.is_set()

    def should_yield(self) -> bool:
        """Return True once the worker is stopping, the run is lost or its time is up. Makes no query."""
        return self.running.should_yield()

    def snooze(
        self, *, until: datetime | None = None, delay: timedelta | str | None = None, state: Any = UNSET
    ) -> NoReturn:
        """End the attempt; the run starts again at `until` or after `delay`, not as a failure.

        Raises `InvalidRun`, and the attempt continues, unless exactly one valid time is given.
        """
        delay = None if delay is None else values.delay(delay, what="delay")
        raise AttemptEnded(
            runs.Snoozed(self.running.lease, until, delay, consumed=self.running.taken, **_state(state))
        )

    def wait(
        self,
        *,
        timeout: float | timedelta | str | None = None,
        until: datetime | None = None,
        state: Any = UNSET,
    ) -> NoReturn:
        """End the attempt; the run starts again once it is sent a signal, after `timeout` or at `until`.

        Raises `InvalidRun`, and the attempt continues, for an invalid time or for two.
        """
        delay = None if timeout is None else timedelta(seconds=values.seconds(timeout, what="timeout"))
        lease, taken = self.running.lease, self.running.taken
        raise AttemptEnded(runs.Waiting(lease, consumed=taken, until=until, delay=delay, **_state(state)))

    def yield_(self, *, state: Any = UNSET) -> NoReturn:
        """End the attempt and free the thread; the run keeps its slot and is due at once."""
        raise AttemptEnded(runs.Yielded(self.running.lease, **_state(state)))


def _state(value: Any) -> dict[str, Any]:
    """Return the fields of an outcome that saves `value`. Raises `InvalidPayload`."""
    if value is UNSET:
        return {}
    text = payloads.encode(value, what="state")
    return {"state": json.loads(text), "text": text}
