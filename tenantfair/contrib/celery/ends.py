"""Finds and announces the ends that no task sees: a run is poisoned or cancelled."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from celery import Celery, Task, shared_task, states
from celery.app.task import Context
from celery.exceptions import WorkerLostError
from celery.result import result_from_tuple
from django.db.models import Case, TextField, Value, When
from kombu import serialization

from tenantfair import databases, runs
from tenantfair.contrib.celery import canvas, current, options, starts, tracer
from tenantfair.contrib.celery.messages import OWN_TASKS, PREFIX, Message, latest_message, run_id_of
from tenantfair.contrib.celery.tasks import database, task_named
from tenantfair.core import payloads
from tenantfair.current import run_metadata
from tenantfair.exceptions import DatabasesUnavailable, RunNotFound
from tenantfair.models import Run
from tenantfair.run_ids import new_run_id
from tenantfair.runs.enqueuing import backlog
from tenantfair.runs.notifying import hooks
from tenantfair.runs.states import STATE_EXPRESSION, State
from tenantfair.tenants import TENANTLESS

_ANNOUNCE: Final = f"{OWN_TASKS}announce_poisoned"


def among(task_ids: Iterable[str], *wanted: State) -> dict[str, State]:
    """Return the state of each task whose run is in a `wanted` one, from the databases that answer."""
    ids = {run_id_of(task_id): task_id for task_id in task_ids}
    # A run completes if its task raises an error that `throws` names.
    end = Case(
        When(result__status=states.FAILURE, then=Value("failed")),
        default=STATE_EXPRESSION,
        output_field=TextField(),
    )
    rows = Run.objects.annotate(end=end).filter(run_id__in=ids, end__in=wanted, moving_to=None)
    found: dict[UUID, State] = {}
    with suppress(DatabasesUnavailable):
        using = database()
        databases.on_each(lambda alias: found.update(rows.using(alias).values_list("run_id", "end")), using)
    return {ids[run_id]: state for run_id, state in found.items()}


def announce_members(app: Celery, members: list[Any]) -> None:
    """End those members of a chord, given as tuples, whose run or whose earlier step's run has ended so."""
    leaves = [leaf for each in members for leaf in canvas.leaves(result_from_tuple(each, app), [])]
    ended = among(
        (each for task_id, before in leaves for each in (task_id, *before)), "cancelled", "poisoned"
    )
    for task_id, before in leaves:
        state = next((ended[each] for each in (task_id, *before) if each in ended), None)
        if state is None or app.backend.get_state(task_id) in states.READY_STATES:
            continue
        if state == "cancelled":
            app.backend.mark_as_revoked(task_id, "revoked")
        else:
            app.backend.mark_as_failure(task_id, WorkerLostError("the run is poisoned"))


def note_poisoned(run_id: UUID, alias: str) -> None:
    """Let the next attempt see an operator's retry, as after a failure, and enqueue the announcement."""
    rows = Run.objects.using(alias).filter(run_id=run_id, poisoned_at__isnull=False, moving_to=None)
    run = rows.only("task_path", "tenant_id", "queue_name", "state", "failures").first()
    if run is None or run.task_path == PREFIX + _ANNOUNCE or not isinstance(run.state or {}, dict):
        return
    state = {**(run.state or {}), "failures": run.failures + 1}
    state.pop(starts.MARK, None)
    rows.update(state=state)
    enqueue_own(_ANNOUNCE, [str(run_id), alias], run.tenant_id, run.queue_name, using=alias)


def enqueue_own(name: str, args: list[Any], tenant_id: str | None, queue: str, **more: Any) -> UUID:
    """Enqueue one of this package's Celery tasks, whatever the tenant's quota."""
    kind, encoding, body = serialization.dumps([args, {}, {}], options.get_app().conf.task_serializer)
    message = Message(
        headers={"id": str(new_run_id()), "task": name, "ignore_result": True},
        body=body,
        content_type=kind,
        content_encoding=encoding,
        queue=queue,
    )
    with backlog.exempt(), payloads.lifted_size_limit():
        return runs.enqueue(
            task_named(name),
            args=[message.stored()],
            tenant_id=tenant_id or TENANTLESS,
            run_id=message.run_id,
            queue_name=queue,
            **more,
        )


@shared_task(name=_ANNOUNCE, bind=True, ignore_result=True)  # type: ignore[untyped-decorator]
def announce_poisoned(own: Task, run_id: str, alias: str) -> None:
    """Fail the task of a poisoned run, as after the loss of its worker."""
    with suppress(RunNotFound):
        if (run := runs.get(run_id, tenant_id=runs.ALL_TENANTS, using=alias)).state != "poisoned":
            return
        message = latest_message(run.args[0], run.saved_state)
        # Our backend then stores no result for the task, which would outlast an operator's retry.
        before = current.attempt.set(current.Attempt(current.get().context, message))
        try:
            raise WorkerLostError("the run is poisoned")  # the hooks need a traceback
        except WorkerLostError as error:
            with run_metadata.of_run(run.tenant_id, json.dumps(run.metadata)):
                fail(own.app, message, error)
        finally:
            current.attempt.reset(before)


def fail(app: Celery, message: Message, error: BaseException) -> None:
    """Store a failure and call the error callbacks, and the hooks if the app has the task."""
    if (task := app.tasks.get(message.name)) is not None:
        request = tracer.readable_request(task, message)
        if isinstance(error, WorkerLostError) and _has_sent_next_step(message, request.get("chain")):
            request["chain"] = None  # only the outcome was lost, so those steps go on
        tracer.fail(task, request, error)
        return
    context = Context(tracer.readable_request(app.tasks[_ANNOUNCE], message))
    with backlog.exempt():
        app.backend.mark_as_failure(message.task_id, error, request=context if hooks.may_call() else None)


def has_succeeded(task: Task, message: Message, request: dict[str, Any]) -> bool:
    """Return whether a task that was lost had sent its next step, or stored its result elsewhere."""
    if _has_sent_next_step(message, request.get("chain")):
        return True
    with suppress(Exception):  # there is no result backend, or it is down
        return bool(task.backend.get_state(message.task_id) == states.SUCCESS)
    return False


def _has_sent_next_step(message: Message, chain: list[Any] | None) -> bool:
    for task_id in canvas.step_ids((chain or [])[-1:], members=True)[:1]:
        with suppress(RunNotFound):
            step = runs.get(run_id_of(task_id), tenant_id=runs.ALL_TENANTS, using=database())
            # The run of a replaced task has the id of a step that it is still waiting for.
            return str(step.args[0].get("sender")).startswith(f"{message.run_id}/")
    return False
