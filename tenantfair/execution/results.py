"""Builds the framework's `TaskResult` from a lease or a stored run."""

from __future__ import annotations

from typing import Any

from tenantfair.claim.records import Lease
from tenantfair.compat import AnyTask, AnyTaskResult, TaskError, TaskResultStatus, copy_task
from tenantfair.current.task_results import RunResult
from tenantfair.runs import RunView

_STATUS = {
    "claimed": TaskResultStatus.RUNNING,
    "completed": TaskResultStatus.SUCCESSFUL,
    "failed": TaskResultStatus.FAILED,
    "cancelled": TaskResultStatus.FAILED,
    "poisoned": TaskResultStatus.FAILED,
}
_SUPERSEDED = "tenantfair.exceptions.RunSuperseded"


def from_view(task: AnyTask, view: RunView) -> AnyTaskResult:
    errors = task_errors(view.errors)
    # Another run does the work, so this is no failure.
    is_superseded = any(error.exception_class_path == _SUPERSEDED for error in errors)
    result = RunResult(
        task=copy_task(task, queue_name=view.queue_name, priority=view.priority),
        id=str(view.run_id),
        status=_STATUS.get("completed" if is_superseded else view.state, TaskResultStatus.READY),
        enqueued_at=view.enqueued_at,
        started_at=view.started_at,
        finished_at=view.finished_at or view.poisoned_at,
        last_attempted_at=view.last_attempted_at,
        args=view.args,
        kwargs=view.kwargs,
        backend=view.backend,
        errors=[] if is_superseded else errors,
        worker_ids=list(view.worker_ids),
    )
    if result.status == TaskResultStatus.SUCCESSFUL:
        change(result, _return_value=view.result)
    return result


def from_lease(task: AnyTask, lease: Lease) -> AnyTaskResult:
    """Return the RUNNING result of a leased run, made from the lease alone."""
    if (task.queue_name, task.priority) != (lease.queue_name, lease.priority):
        task = copy_task(task, queue_name=lease.queue_name, priority=lease.priority)
    result = RunResult(
        task=task,
        id=str(lease.run_id),
        status=TaskResultStatus.RUNNING,
        enqueued_at=lease.enqueued_at,
        started_at=lease.started_at,
        finished_at=None,
        last_attempted_at=lease.claimed_at,
        args=[],
        kwargs={},
        backend=lease.backend,
        errors=task_errors(lease.errors),
        worker_ids=list(lease.worker_ids),
    )
    # They have just come from JSON. The constructor would normalize them, which is slow for large ones.
    change(result, args=lease.args, kwargs=lease.kwargs)
    return result


def task_errors(records: list[Any]) -> list[TaskError]:
    """Return stored error records as the framework's objects, and skip malformed ones."""
    return [
        TaskError(exception_class_path=record["exception_class_path"], traceback=record["traceback"])
        for record in records
        if isinstance(record, dict) and {"exception_class_path", "traceback"} <= record.keys()
    ]


def change(result: AnyTaskResult, **values: Any) -> None:
    """Set fields of a frozen result, as Django's own backends do."""
    for name, value in values.items():
        object.__setattr__(result, name, value)
