"""Keeps the runs of the immediate backend in memory, and takes their attempts one after another."""

from __future__ import annotations

import json
from collections import deque
from contextvars import ContextVar
from copy import deepcopy
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final
from uuid import uuid4

from django.utils import timezone

from tenantfair.claim.records import Lease
from tenantfair.compat import AnyTask, AnyTaskResult, TaskResultStatus
from tenantfair.core import payloads
from tenantfair.core.task_options import options_of
from tenantfair.db import scopes
from tenantfair.db.transactions import all_kept_usable
from tenantfair.execution import ctrl_c
from tenantfair.execution.context import Attempt, LeaseMonitor
from tenantfair.execution.ended import Ended, EndState, stored_end
from tenantfair.execution.execute import Steps
from tenantfair.execution.results import change, from_lease, task_errors
from tenantfair.execution.thread_state import SharedCaches
from tenantfair.runs import UNSET, Abandoned, Completed, Failed, Outcome, Retry, Snoozed, Waiting, Yielded
from tenantfair.runs.new import Columns, Enqueued, NewRun, Preparation
from tenantfair.runs.outcomes import LONGEST_HOLD, outcome_name
from tenantfair.runs.reading.owners import Owner, scope_of
from tenantfair.tenants import TENANTLESS, TENANTLESS_SCOPE, callbacks_of_run

_WORKER_ID: Final = "immediate"
_MOST_ATTEMPTS: Final = 10_000
_MOST_RUNS: Final = 10_000
# As many as a stored run keeps.
_ERRORS_KEPT: Final = 10
_STARTS_KEPT: Final = 32


@dataclass(slots=True)
class _Run:
    """A run: the lease that its next attempt starts from, and the result that its enqueue returned."""

    lease: Lease
    result: Any = None
    serial_key: str | None = None


class _Attempt(Attempt):
    """An attempt whose checkpoints go to its run in memory."""

    def __init__(self, run: _Run) -> None:
        monitor = LeaseMonitor(expects_other_code=False, backoff=lambda failures: timedelta(0))
        # A copy, because a task may change its arguments and its state in place.
        super().__init__(deepcopy(run.lease), using=None, monitor=monitor)
        self._run = run

    def save(self, state: Any) -> None:
        lease, stored = self._run.lease, payloads.normalize(state, what="state")
        self._run.lease = lease._replace(state=stored, checkpoint_seq=lease.checkpoint_seq + 1)
        self._lease = deepcopy(self._run.lease)


# By id, oldest first. Not in the backend, because Django builds another backend in each context.
_runs: Final[dict[str, _Run]] = {}
# Set in a task: the runs that follow it.
_following: Final[ContextVar[deque[_Run] | None]] = ContextVar("tenantfair_following", default=None)


def create(new: NewRun) -> Enqueued:
    """Validate a run as any enqueue does, and keep it."""
    row = Preparation().columns(new)
    run = _runs[str(row.run_id)] = _Run(first_lease(row), serial_key=row.serial_key)
    if len(_runs) > _MOST_RUNS:
        _runs.pop(next(iter(_runs)), None)
    return Enqueued(row.run_id, run.lease.enqueued_at, is_new=True)


def attempt_at(lease: Lease) -> Attempt:
    """Return an attempt that no run keeps."""
    return _Attempt(_Run(lease))


def first_lease(row: Columns) -> Lease:
    """Return the lease that a claim would grant for a new run."""
    now = timezone.now()
    return Lease(
        **{name: getattr(row, name) for name in Lease._fields if name in row._fields}
        | {"args": json.loads(row.args), "kwargs": json.loads(row.kwargs)},
        claim_token=uuid4(),
        claimed_at=now,
        attempt=1,
        checkpoint_seq=0,
        state=None,
        signals=[],
        failures=0,
        abandons=0,
        enqueued_at=now,
        started_at=now,
        errors=[],
        worker_ids=[],
        work_class="queued_ready",
        eligible_at=now,
    )


def result_of(run_id: str, owner: Owner) -> AnyTaskResult | None:
    """Return the result of a run, or None if it is not kept or is another tenant's."""
    run, scope_key = _runs.get(run_id), scope_of(owner)
    return run.result if run and scope_key in (None, run.lease.tenant_id or TENANTLESS_SCOPE) else None


def start(result: AnyTaskResult) -> None:
    """Execute a created run and all that it enqueues, and update their results. In a task, only queue it."""
    run = _runs[result.id]
    run.result = result
    if (due := _following.get()) is not None:
        due.append(run)
        return
    due = deque([run])
    for _ in range(_MOST_ATTEMPTS):
        run = due.popleft()
        with ctrl_c.noted() as pressed:
            is_due_again = _store(run, _execute(run, due))
        if pressed.is_set():
            raise KeyboardInterrupt
        if is_due_again:
            # No later run of its key may overtake it.
            due.insert(0 if run.serial_key else len(due), run)
        elif run.result.is_finished and (on_end := options_of(run.result.task).on_end):
            due.appendleft(_after_end(run, on_end))
        if not due:
            return
    raise RuntimeError(f"{_MOST_ATTEMPTS} attempts have run, and {due[0].lease.task_path} is still due")


def _after_end(ended: _Run, on_end: AnyTask) -> _Run:
    """Create the run of the `on_end` task of a finished run."""
    lease = ended.lease
    new = NewRun(task=on_end, args=lease.args, kwargs=lease.kwargs, tenant_id=lease.tenant_id or TENANTLESS)
    run = _runs[str(create(new).run_id)]
    state: EndState = "completed" if ended.result.status == TaskResultStatus.SUCCESSFUL else "failed"
    end = Ended(state=state, run_id=lease.run_id, error=next(reversed(ended.result.errors), None))
    run.lease = run.lease._replace(followed_end=stored_end(end), metadata=lease.metadata)
    # As in the database, no later end overtakes it.
    run.result, run.serial_key = from_lease(on_end, run.lease), "end"
    return run


def _execute(run: _Run, due: deque[_Run]) -> Outcome:
    starts = [*run.lease.worker_ids, _WORKER_ID][-_STARTS_KEPT:]
    run.lease = run.lease._replace(claimed_at=timezone.now(), worker_ids=starts)
    steps = Steps(_Attempt(run), _WORKER_ID, SharedCaches())
    steps.context.run(_following.set, due)
    with scopes.restored(), callbacks_of_run(run.lease.tenant_id), all_kept_usable():
        return steps.take_all()


def _store(run: _Run, outcome: Outcome) -> bool:
    """Apply an outcome to the run and its result. Return whether the run is due again."""
    lease, result, name = run.lease, run.result, outcome_name(outcome)
    match outcome:
        case Completed(result=value):
            change(result, status=TaskResultStatus.SUCCESSFUL, _return_value=value)
        case Retry(error=error, is_free=True):
            # The wait is skipped. It counts as the longest, so that a run that is always refused soon ends.
            lease = lease._replace(started_at=lease.started_at - LONGEST_HOLD, errors=[*lease.errors, error])
        case Failed(error=error) | Retry(error=error):
            lease = lease._replace(failures=lease.failures + 1, errors=[*lease.errors, error])
        case Abandoned(reason=reason, error_class=error_class):
            # No other worker will come that can import the task.
            error = {"exception_class_path": error_class, "traceback": reason}
            lease, name = lease._replace(errors=[*lease.errors, error]), "failed"
        case Snoozed() | Waiting() | Yielded() if outcome.state is not UNSET:
            lease = lease._replace(state=outcome.state)
    if isinstance(outcome, Snoozed | Waiting):
        # No signal can come, and delays are skipped.
        is_timed = isinstance(outcome, Waiting) and (outcome.until or outcome.delay) is not None
        lease = lease._replace(has_waited_out=is_timed)
    run.lease = lease = lease._replace(errors=lease.errors[-_ERRORS_KEPT:])
    if name == "failed":
        change(result, status=TaskResultStatus.FAILED)
    change(
        result,
        started_at=result.started_at or run.lease.enqueued_at,
        last_attempted_at=lease.claimed_at,
        finished_at=timezone.now() if result.is_finished else None,
        errors=task_errors(lease.errors),
        worker_ids=lease.worker_ids,
    )
    return not result.is_finished and (name != "waiting" or lease.has_waited_out)
