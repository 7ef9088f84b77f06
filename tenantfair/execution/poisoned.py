"""Announces a poisoned run in the ways in which `execute()` announces a permanent failure."""

from __future__ import annotations

import json
import logging
from contextlib import suppress
from contextvars import Context
from functools import partial

from tenantfair import frameworks, runs
from tenantfair.claim.records import Poisoned
from tenantfair.compat import signals, task_backends
from tenantfair.core.errors import error_record
from tenantfair.core.task_paths import UnknownTask
from tenantfair.current import run_metadata
from tenantfair.db import scopes
from tenantfair.db.tenant_schemas import schema_restored
from tenantfair.db.transactions import all_kept_usable
from tenantfair.exceptions import RunNotFound, RunPoisoned
from tenantfair.execution.resolve import resolve
from tenantfair.execution.results import change, from_view, task_errors
from tenantfair.runs.notifying import announcing, hooks
from tenantfair.runs.notifying.log_facts import about
from tenantfair.telemetry.failures import already_reported, report_failure
from tenantfair.tenants import run_tenant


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
    facts = partial(about, "receiver_left", run, worker_id)

    # The other runs of the same claim or reap must still be reported.
    with all_kept_usable(), hooks.reporting(facts, log=logger), run_tenant(run.tenant_id):
        if (framework := frameworks.owner(run.task_path)) is not None:
            framework.on_poisoned(run.run_id, using)

    def send() -> None:
        with hooks.reporting(facts, log=logger), suppress(RunNotFound, UnknownTask), schema_restored():
            view = runs.get(run.run_id, tenant_id=runs.ALL_TENANTS, using=using)
            finish = partial(_send_finished, logger, view, error, facts)
            if hooks.has_projects_context(view.backend):  # a view may have reaped the run
                Context().run(scopes.call_in_thread, finish)
            else:
                Context().run(finish)

    with all_kept_usable():
        announcing.caller.get()(send)


def _send_finished(logger: logging.Logger, run: runs.RunView, error: RunPoisoned, facts: hooks.Facts) -> None:
    if run.state != "poisoned":
        return  # it has been retried or cancelled meanwhile
    result, backend = from_view(resolve(run.task_path, run.backend), run), task_backends[run.backend]
    change(result, errors=[*result.errors, *task_errors([error_record(error)])])
    with (
        run_tenant(run.tenant_id),
        run_metadata.of_run(run.tenant_id, json.dumps(run.metadata)),
        hooks.attempt_context(backend, run.tenant_id),
        already_reported(logger, error),
    ):
        hooks.send(signals.task_finished, type(backend), facts, task_result=result)
