"""Revokes a Celery task: cancels its run, and tells the result backend as a worker of Celery's would."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final
from uuid import UUID

from celery import states
from celery.backends.base import DisabledBackend
from django.db import IntegrityError, transaction
from django.db.models import Q
from django.db.models.functions import Now

from tenantfair import databases, runs
from tenantfair.contrib.celery import tracer
from tenantfair.contrib.celery.messages import (
    OWN_TASKS,
    PREFIX,
    Message,
    further_run_ids,
    latest_message,
    run_id_of,
)
from tenantfair.contrib.celery.tasks import database, loaded_app, task_named
from tenantfair.exceptions import DatabasesUnavailable, RunBusy, RunNotActive, RunNotFound
from tenantfair.models import Run
from tenantfair.run_ids import new_run_id
from tenantfair.runs.actions.single import cancel_unannounced
from tenantfair.runs.notifying import hooks
from tenantfair.tenants import tenant_from

# The signal that keeps a running task from starting again, after `retry()` or the death of its worker.
SIGNAL: Final = "revoked"
# The task of a cancelled run that holds the id of a task that was revoked before it was sent.
PLACEHOLDER: Final = f"{OWN_TASKS}revoked"


def revoke(task_ids: Iterable[str], *, terminate: bool) -> None:
    """Revoke the tasks, in the caller's transaction. A running one is stopped only with `terminate`.

    If another transaction has locked a run, the others are revoked and then `RunBusy` is raised.
    """
    using = database()
    busy: list[RunBusy] = []
    for task_id in task_ids:
        if _revoke_unfinished(task_id, terminate, using, busy):
            continue
        try:
            databases.search(partial(_revoke_run, run_id_of(task_id), terminate), using)
        except RunNotFound:
            _revoke_unsent(task_id, terminate, using)
        except RunBusy as error:
            busy.append(error)
    if busy:
        raise busy[-1]


def unfinished_calls(task_id: str, alias: str) -> list[UUID]:
    rows = Run.objects.using(alias).filter(task_path__startswith=PREFIX, finished_at=None, moving_to=None)
    of_task = Q(run_id=run_id_of(task_id)) | Q(run_id__range=further_run_ids(task_id))
    return list(rows.filter(of_task).values_list("run_id", flat=True))


def _revoke_unfinished(task_id: str, terminate: bool, using: str | None, busy: list[RunBusy]) -> bool:
    """Revoke every unfinished call with this id on the databases that answer. Return whether any exists."""
    found: list[UUID] = []
    with suppress(DatabasesUnavailable):  # the search that follows raises it if nothing is found
        databases.on_each(lambda alias: found.extend(unfinished_calls(task_id, alias)), using)
    for run_id in found:
        try:
            with suppress(RunNotFound):
                databases.search(partial(_revoke_run, run_id, terminate), using)
        except RunBusy as error:
            busy.append(error)
    return bool(found)


def cancel(
    run_id: UUID, message: Message, tenant_id: str | None, alias: str, *, terminated: bool = False
) -> None:
    """Cancel a run and announce that for its message, or do neither."""
    with transaction.atomic(using=alias), working_for(tenant_id):
        cancel_unannounced(run_id, using=alias)
        announce(message, terminated=terminated)


@contextmanager
def working_for(tenant_id: str | None) -> Iterator[None]:
    """Give a task's tenant to the receivers of `task_revoked` and to the error callbacks of its chord."""
    with hooks.working_for(tenant_id, task_named(PLACEHOLDER).backend), tenant_from(tenant_id):
        yield


def keeping_scope(tenants: Iterable[str | None], function: Callable[[], object]) -> None:
    """Call a function that is `working_for()` these tenants, and keep the caller's own scope."""
    backend = task_named(PLACEHOLDER).backend
    hooks.keeping_scope([(tenant_id, backend) for tenant_id in tenants], function)


def announce(message: Message, *, terminated: bool = False) -> None:
    """Store the state REVOKED, fail the task's chord if it has one, and send `task_revoked`."""
    app = loaded_app()
    if (task := app.tasks.get(message.name)) is None:
        app.backend.mark_as_revoked(message.task_id, "revoked")
        return
    tracer.revoke(task, tracer.readable_request(task, message), "terminated" if terminated else "revoked")


def _revoke_run(run_id: UUID, terminate: bool, alias: str) -> None:
    run = runs.get(run_id, tenant_id=runs.ALL_TENANTS, using=alias)
    if not run.task_path.startswith(PREFIX) or (SIGNAL in run.pending_signals and not terminate):
        return
    keeping_scope([run.tenant_id], partial(_signal_and_cancel, run_id, terminate, alias))


def _signal_and_cancel(run_id: UUID, terminate: bool, alias: str) -> None:
    with transaction.atomic(using=alias):
        try:
            # This locks the run, so no worker claims it between here and the cancel.
            run = runs.signal(run_id, SIGNAL, tenant_id=runs.ALL_TENANTS, using=alias)
        except RunNotActive:
            return
        is_running = run.state == "claimed"
        if terminate or not is_running:
            message = latest_message(run.args[0], run.saved_state)
            cancel(run_id, message, run.tenant_id, alias, terminated=is_running)


def _revoke_unsent(task_id: str, terminate: bool, using: str | None) -> None:
    """Take the id on each database, because the task's tenant is not known yet."""
    backend = loaded_app().backend
    if not isinstance(backend, DisabledBackend) and backend.get_state(task_id) != states.PENDING:
        return  # its run has been pruned, or a worker of Celery's has started it
    message = Message(
        headers={"id": task_id, "task": PLACEHOLDER},
        body="[[], {}, {}]",
        content_type="application/json",
        content_encoding="utf-8",
        queue="celery",
    )
    columns = {"run_id": message.run_id, "task_path": PREFIX + PLACEHOLDER}
    aliases = databases.aliases(using)
    for alias in aliases:
        try:
            # It waits for an open transaction that has sent the task.
            with transaction.atomic(using=alias):
                Run.objects.using(alias).create(
                    **columns, args=[message.stored()], status=Run.Status.CANCELLED, finished_at=Now()
                )
        except IntegrityError:
            if (
                runs.get(message.run_id, tenant_id=runs.ALL_TENANTS, using=alias).task_path
                != columns["task_path"]
            ):
                for other in aliases:
                    # Not deleted, because a web process's role may not.
                    Run.objects.using(other).filter(**columns).update(run_id=new_run_id())
                _revoke_run(message.run_id, terminate, alias)
                return
    announce(message)
