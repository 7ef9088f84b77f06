"""The only module that uses Celery's tracer, which is no documented interface.

The tracer calls a task with its hooks and signals, stores its state, and sends what follows it in a canvas.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable
from datetime import UTC, datetime
from functools import cache
from types import SimpleNamespace
from typing import Any, Final, Literal, NamedTuple

from billiard.einfo import ExceptionInfo
from celery import Task, signals, states
from celery.app import trace
from celery.app.task import Context
from celery.exceptions import MaxRetriesExceededError, Reject, Retry
from kombu.utils.imports import symbol_by_name

from tenantfair.contrib.celery import batches, current, options
from tenantfair.contrib.celery.messages import Message
from tenantfair.runs.enqueuing import backlog
from tenantfair.runs.notifying import hooks
from tenantfair.tenants import run_scope

_MOST_CAUSES: Final = 32


def _count_receivers_error(record: logging.LogRecord) -> bool:
    if record.exc_info and run_scope() is not None:
        hooks.count_error()
    return True


# The tracer drops what receivers raise, so Celery's log record is the only sign of it.
logging.getLogger("celery.utils.dispatch.signal").addFilter(_count_receivers_error)


class Traced(NamedTuple):
    """How a call has ended: Celery's state, and the exception unless that is SUCCESS."""

    state: str
    error: BaseException | None = None


class _Interrupted(BaseException):
    """Takes an error out of the tracer, which would handle any `Exception` as the task's failure."""


class _TraceInfo(trace.TraceInfo):  # type: ignore[misc]
    __slots__ = ()

    def handle_failure(self, *args: Any, **kwargs: Any) -> Any:
        """Keep from Celery an error that is not the task's: the run will start again, or is cancelled."""
        _hide_arguments(self.retval)
        if (attempt := current.attempt.get()) is not None:
            monitor = attempt.context.running.monitor
            is_stopped = monitor.lost.is_set() or monitor.control.is_cut_off or monitor.control.is_overdue
            if is_stopped or attempt.context.running.is_excused(self.retval):
                raise _Interrupted(self.retval)
            attempt.is_failure_handled = True
        with backlog.exempt():  # for the error callbacks, as below
            return super().handle_failure(*args, **kwargs)

    def _log_error(self, *args: Any) -> None:
        """Log nothing. The worker logs the failure, and leaves the arguments out."""


def _hide_arguments(error: BaseException | None) -> None:
    """Cut the task's arguments from the message of `MaxRetriesExceededError`, in `error` or in its causes."""
    for _ in range(_MOST_CAUSES):
        if error is None:
            return
        if isinstance(error, MaxRetriesExceededError) and error.args and isinstance(error.args[0], str):
            error.args = (error.args[0].partition(" args:")[0], *error.args[1:])
        error = error.__cause__ or error.__context__


@cache
def hostname() -> str:
    """Return the name of this machine's node, as Celery's own workers have it."""
    return f"celery@{socket.gethostname()}"


def request_of(task: Task, message: Message, *, is_redelivered: bool = False) -> dict[str, Any]:
    """Return the fields of `task.request`. It decodes the message."""
    args, kwargs, canvas = message.decode(task.app)
    properties = message.properties
    return {
        **message.headers,
        **canvas,
        "correlation_id": properties["correlation_id"],
        "reply_to": properties["reply_to"],
        "args": args,
        "kwargs": kwargs,
        "properties": properties,
        "hostname": hostname(),
        "is_eager": False,
        "delivery_info": {
            "exchange": "",
            "routing_key": message.queue,
            "priority": message.priority,
            "redelivered": is_redelivered,
        },
    }


def readable_request(task: Task, message: Message) -> dict[str, Any]:
    """Return `request_of()`, or only the headers of a message that cannot be decoded. That can still end."""
    try:
        return request_of(task, message)
    except Exception:
        return {**message.headers, "args": (), "kwargs": {}}


def receive(task: Task, request: dict[str, Any]) -> None:
    """Send `task_received`. Its `request` is not the task's, but the one that a worker of Celery's has."""
    if signals.task_received.receivers:
        message = SimpleNamespace(delivery_info=request["delivery_info"], properties=request["properties"])
        canvas = {name: request.get(name) for name in ("callbacks", "errbacks", "chain", "chord")}
        received = symbol_by_name(task.Request)(
            message,
            app=task.app,
            task=task,
            hostname=hostname(),
            headers=request,
            body=(request["args"], request["kwargs"], canvas),
            decoded=True,
        )
        if not received.expires or datetime.now(UTC) <= received.expires:
            signals.task_received.send(sender=None, request=received)


def call(task: Task, request: dict[str, Any]) -> Traced:
    """Call the task as a worker of Celery's does."""
    if batches.is_batched(task):
        request = batches.prepare(task, request)
    try:
        _, info, _, _ = _tracer(task)(request["id"], request["args"], request["kwargs"], request)
    except Reject as rejection:  # from a hook
        return Traced(states.REJECTED, rejection)
    except _Interrupted as interruption:
        return Traced(states.FAILURE, interruption.args[0])
    return Traced(states.SUCCESS) if info is None else Traced(info.state, info.retval)


def retry(task: Task, request: dict[str, Any], error: BaseException) -> Retry | None:
    """Have the task retried for an error that it has not seen. Store that, and call `on_retry`."""
    context = Context(request, called_directly=False)
    task.request_stack.push(context)
    try:
        task.retry(exc=error)
    except Retry as reason:
        try:
            _TraceInfo(states.RETRY, reason).handle_retry(task, context, _stores_errors(task, context))
        except Exception as failure:  # the retry has been sent, and stands
            trace.logger.error("on_retry of %s raised %s", task.name, type(failure).__name__)
        return reason
    finally:
        task.request_stack.pop()
    return None


@backlog.exempt()
def fail(task: Task, request: dict[str, Any], error: BaseException) -> None:
    """Do for an error that the tracer has not seen what it does for one of the task's."""
    context = Context(request, called_directly=False)
    if not hooks.may_call():
        task.backend.mark_as_failure(context.id, error, request=_quiet(task, context), call_errbacks=False)
        return
    task.request_stack.push(context)
    try:
        task.backend.mark_as_failure(
            context.id, error, request=context, store_result=_stores_errors(task, context)
        )
        info = ExceptionInfo((type(error), error, error.__traceback__))
        task.on_failure(error, context.id, context.args, context.kwargs, info)
        signals.task_failure.send(
            sender=task,
            task_id=context.id,
            exception=error,
            args=context.args,
            kwargs=context.kwargs,
            traceback=error.__traceback__,
            einfo=info,
        )
        task.after_return(states.FAILURE, error, context.id, context.args, context.kwargs, None)
    finally:
        task.request_stack.pop()


@backlog.exempt()
def revoke(task: Task, request: dict[str, Any], reason: Literal["expired", "revoked", "terminated"]) -> None:
    """Tell the result backend and the receivers of `task_revoked` that the task will not run, or not end."""
    context = Context(request)
    if not hooks.may_call():
        task.backend.mark_as_revoked(context.id, reason, request=_quiet(task, context))
        return
    task.backend.mark_as_revoked(
        context.id, reason, request=context, store_result=reason != "expired" or _stores_errors(task, context)
    )
    signals.task_revoked.send(
        sender=task,
        request=context,
        terminated=reason == "terminated",
        signum=None,
        expired=reason == "expired",
    )


def _quiet(task: Task, request: Context) -> Context | None:
    """Return the request only for our result backend. Another would call a chord's error callbacks here."""
    return request if task.app.conf.result_backend == options.URL else None


def _stores_errors(task: Task, request: Context) -> bool:
    return bool(task.store_errors_even_if_ignored or not (request.ignore_result or task.ignore_result))


@cache
def _tracer(task: Task) -> Callable[..., Any]:
    # Through the module, because Sentry and others replace the function there.
    tracer: Callable[..., Any] = trace.build_tracer(
        task.name, task, hostname=hostname(), Info=_TraceInfo, app=task.app
    )
    return tracer
