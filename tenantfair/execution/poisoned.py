"""Announces a poisoned run in the ways in which `execute()` announces a permanent failure."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import Context

from tenantfair import frameworks, runs
from tenantfair.claim.records import Poisoned
from tenantfair.compat import signals, task_backends
from tenantfair.core.errors import bounded, error_record
from tenantfair.db.tenant_schemas import schema_restored
from tenantfair.exceptions import RunNotFound, RunPoisoned
from tenantfair.execution.resolve import UnknownTask, resolve
from tenantfair.execution.results import change, from_view, task_errors
from tenantfair.runs import announcing
from tenantfair.runs.log_facts import about
from tenantfair.telemetry.failures import already_reported, report_failure
from tenantfair.telemetry.logs import log_safely
from tenantfair.tenants import set_run_tenant


def report_poisoned(logger: logging.Logger, run: Poisoned, worker_id: str | None, *, using: str) -> None:
    """Report the failure, tell the framework that has the task, and send `task_finished`; never raises.

    The run's attempts left no exception, so there are no frames to show.
    """
    error = RunPoisoned(f"{run.task_path} was started too often without an outcome; it may kill its worker")
    report_failure(
        logger,
        "Run %s of %s is poisoned: %s",
        run.run_id,
        run.task_path,
        run.poison_reason,
        error=error,
        extra=about("run_poisoned", run, worker_id),
        tenant_id=run.tenant_id,
    )
    with _logging_errors(logger, run, worker_id):
        if (framework := frameworks.owner(run.task_path)) is not None:
            framework.on_poisoned(run.run_id, using)

    def send() -> None:
        with _logging_errors(logger, run, worker_id), suppress(RunNotFound, UnknownTask), schema_restored():
            Context().run(_send_finished, logger, runs.get(run.run_id, using=using), error)

    announcing.caller.get()(send)


def _send_finished(logger: logging.Logger, run: runs.RunView, error: RunPoisoned) -> None:
    if run.state != "poisoned":
        return  # it has been retried or cancelled meanwhile
    result, backend = from_view(resolve(run.task_path, run.backend), run), task_backends[run.backend]
    change(result, errors=[*result.errors, *task_errors([error_record(error)])])
    set_run_tenant(run.tenant_id)
    with ExitStack() as stack, already_reported(logger, error):
        if hasattr(backend, "attempt_context"):
            stack.enter_context(backend.attempt_context(run.tenant_id))
        signals.task_finished.send_robust(sender=type(backend), task_result=result)


@contextmanager
def _logging_errors(logger: logging.Logger, run: Poisoned, worker_id: str | None) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # the other runs of the same claim or reap must still be reported
        message = "Run %s: a receiver or its framework could not be told that it is poisoned"
        facts = about("receiver_left", run, worker_id)
        log_safely(logger, logging.ERROR, message, run.run_id, exc_info=bounded(error), extra=facts)
