"""Keeps a task without `acks_late` from beginning twice.

Just before it begins, its run's state gets a mark, as Celery's worker acknowledges the message then. The
count of claims cannot tell, because a worker may die with runs that it has claimed and not begun.
"""

from __future__ import annotations

import json
import logging
import threading
from datetime import timedelta
from functools import partial
from typing import Any, Final

from celery import Task
from celery.exceptions import WorkerLostError
from django.db import InterfaceError, OperationalError, connections

from tenantfair import runs
from tenantfair.claim.records import Lease
from tenantfair.db import Database
from tenantfair.db.other_connections import on_other_connections
from tenantfair.exceptions import StaleClaim
from tenantfair.execution import RunContext
from tenantfair.execution.connections import task as sessions
from tenantfair.execution.context import AttemptEnded
from tenantfair.sql import statement
from tenantfair.utils.own_connections import own_connections

logger = logging.getLogger("tenantfair.execution")

# Its value is the time of the run's last failure before the start. The state of a next message lacks it.
MARK: Final = "began_after"
# It equals the mark once the failure of that start has been announced.
FAILED: Final = "failed_after"
# These of Celery's own tasks call the project's. The others are safe to repeat.
_CALLING: Final = ("celery.map", "celery.starmap")
_PROCESS_DIED: Final = "tenantfair.exceptions.ProcessDied"
_DELAY: Final = timedelta(seconds=1)


def last_failed_at(lease: Lease) -> str | None:
    """Return when the run's last stored failure was. Crashes have no time."""
    return next((record["at"] for record in reversed(lease.errors) if "at" in record), None)


def mark(lease: Lease) -> dict[str, Any]:
    """Return what the state holds once the run's present message has begun."""
    return {MARK: last_failed_at(lease)}


def refuse_second(task: Task, context: RunContext) -> None:
    """Raise `WorkerLostError` if the task has begun before, and may not begin again."""
    state, lease = context.state or {}, context.running.lease
    if MARK not in state or not _needs_mark(task):
        return
    death = _process_death(lease)
    if task.acks_late and death is None:
        return  # a broker would deliver it again. Only a worker that loses a child counts a retry.
    # A failure was stored since, and only an operator's retry resets their count.
    if lease.failures or last_failed_at(lease) in (None, state[MARK]):
        rule = "" if task.acks_late else ", and without acks_late it does not start again"
        raise WorkerLostError(f"the task had begun{rule}" + (f": {death}" if death else ""))


def _process_death(lease: Lease) -> str | None:
    """Return how the task's own process has died, if that is the last that went wrong with the run."""
    last = lease.errors[-1] if lease.errors else {}
    is_death = last.get("exception_class_path") == _PROCESS_DIED
    return str(last.get("traceback", "")).removeprefix(f"{_PROCESS_DIED}: ") if is_death else None


def note_first(task: Task, context: RunContext) -> None:
    """Commit the mark, or else end the attempt."""
    if not _needs_mark(task):
        return
    lease, kept = context.running.lease, own_connections()
    try:
        _commit_mark(lease, context.running.using)
    except StaleClaim:
        raise AttemptEnded(runs.Released(lease, started=True)) from None  # the outcome is dropped
    except (OperationalError, InterfaceError) as error:
        logger.warning(
            "Run %s is postponed: its start cannot be saved (%s)", lease.run_id, type(error).__name__
        )
        # With the earlier state, because the mark may have been committed.
        raise AttemptEnded(runs.Snoozed(lease, delay=_DELAY, state=lease.state)) from error
    sessions.running.drop_unused(kept)


def _commit_mark(lease: Lease, alias: str) -> None:
    """Write the mark outside any transaction of the backend's, and leave the task's connection as it was."""
    params = {"run_id": lease.run_id, "claim_token": lease.claim_token, "keys": json.dumps(mark(lease))}
    database, connection = Database(alias), connections[alias]

    def write() -> None:
        if not database.retried(partial(database.rows, "add_to_state", params)):
            raise StaleClaim(lease.run_id)

    if (own := sessions.running.by_thread.get(threading.get_ident())) is None:
        write()  # under `drain()`, only the test's transaction may see the run
    elif connection.connection is not None and not connection.in_atomic_block:
        write()  # the backend's context has connected
    elif own.store.try_statement(connection, statement("add_to_state"), params):
        return
    elif connection.in_atomic_block:
        on_other_connections(write)
    else:
        with own.lending(connection):
            write()


def is_retried(task: Task, context: RunContext) -> bool:
    """Return whether the task has asked for a retry after its loss, and has not failed before that."""
    state = context.state or {}
    return retries_losses(task) and not (FAILED in state and state[FAILED] == state.get(MARK))


def may_repeat(task: Task) -> bool:
    """Return whether the task simply starts again if it is cut off."""
    if task.name.startswith("celery.") and task.name not in _CALLING:
        return True
    return bool(task.acks_late)


def _needs_mark(task: Task) -> bool:
    """Return whether the next attempt has to know that this one has begun."""
    return not may_repeat(task) or (retries_losses(task) and not task.name.startswith("celery."))


def retries_losses(task: Task) -> bool:
    """Return whether the loss of the task's process counts as one of its retries."""
    return bool(getattr(task, "retry_on_worker_lost", False))  # from Celery 5.7 on
