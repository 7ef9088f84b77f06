"""Tells the log, the receivers of task signals and other frameworks how an attempt goes."""

from __future__ import annotations

import logging
import time
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from django.dispatch import Signal
from django.utils import timezone

from tenantfair import frameworks
from tenantfair.compat import AnyTask, TaskResultStatus, signals, task_backends
from tenantfair.core import errors
from tenantfair.db.transactions import all_kept_usable
from tenantfair.execution.context import (
    Attempt,
    RunContext,
)
from tenantfair.execution.results import change, from_lease, task_errors
from tenantfair.runs import Abandoned, Retry
from tenantfair.runs.notifying import hooks
from tenantfair.runs.notifying.log_facts import about, end_facts, end_line
from tenantfair.telemetry.failures import already_reported, report_failure
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.execution")

# The tasks whose failed import has been logged. Not a set, because `setdefault()` lets only one thread win.
_first_causes: dict[str, object] = {}
# A run's lines then come at once, and after about a minute, five minutes and an hour.
_ABANDONS_PER_LINE = 15


def log_abandoned(outcome: Abandoned, worker_id: str | None, cause: BaseException | None = None) -> Abandoned:
    """Log the outcome now and then, and return it. The traceback of `cause` is shown once for each task."""
    lease, shown = outcome.lease, None
    if lease.abandons % _ABANDONS_PER_LINE:
        return outcome
    if cause is not None and _first_causes.setdefault(lease.task_path, mark := object()) is mark:
        shown = errors.bounded(cause)
    message, facts = "Run %s abandoned: %s", about("run_abandoned", lease, worker_id)
    log_safely(logger, logging.WARNING, message, lease.run_id, outcome.reason, exc_info=shown, extra=facts)
    return outcome


class Reporter:
    """Reports on one attempt. It decides nothing about its outcome."""

    def __init__(self, task: AnyTask, attempt: Attempt, worker_id: str | None, began_at: float) -> None:
        self.attempt = attempt
        self.worker_id = worker_id
        self.backend = task_backends[attempt.lease.backend]
        self.result = from_lease(task, attempt.lease)
        self._began_at = began_at

    def retry(self, retry: Retry, safe_error: BaseException | None = None) -> None:
        """Log a failure that another attempt follows. Without an exception it shows the stored traceback."""
        lease, seconds = retry.lease, time.monotonic() - self._began_at
        message, *arguments = end_line(lease, "failed", seconds, again=retry.wait())
        if safe_error is None:
            message, arguments = f"{message}\n%s", [*arguments, retry.error["traceback"].rstrip()]
        facts = about("attempt_failed", lease, self.worker_id) | end_facts(lease, seconds)
        log_safely(logger, logging.WARNING, message, *arguments, exc_info=safe_error, extra=facts)

    def failed(self, safe_error: BaseException, record: dict[str, str]) -> None:
        """Report that the run has failed for good: to the log, the receivers and the task's framework."""
        lease, monitor = self.attempt.lease, self.attempt.monitor
        if monitor.lost.is_set() or monitor.control.is_abandoned:
            return  # this outcome will be dropped, so the run has not failed
        monitor.control.reported_failure = record
        seconds = time.monotonic() - self._began_at
        report_failure(
            logger,
            *end_line(lease, "failed permanently", seconds),
            error=safe_error,
            extra=about("run_failed", lease, self.worker_id) | end_facts(lease, seconds),
            tenant_id=lease.tenant_id,
        )
        change(
            self.result,
            status=TaskResultStatus.FAILED,
            finished_at=timezone.now(),
            errors=[*self.result.errors, *task_errors([record])],
        )
        with already_reported(logger, safe_error):
            self.send(signals.task_finished)
        if (framework := frameworks.owner(lease.task_path)) is not None:
            with self._keeping_writes(), hooks.reporting(self.hook_facts, BaseException):
                framework.on_failure(RunContext(task_result=self.result, running=self.attempt), safe_error)

    def send(self, signal: Signal) -> None:
        """Send the signal unless the lease is known to be lost. No receiver can make the run fail."""
        if self.attempt.monitor.lost.is_set():
            return
        with self._keeping_writes(), hooks.reporting(self.hook_facts, BaseException):
            hooks.send(signal, type(self.backend), self.hook_facts, task_result=self.result)

    def _keeping_writes(self) -> AbstractContextManager[None]:
        """Keep a receiver's error from undoing a transaction that the backend's context has opened."""
        return all_kept_usable() if getattr(self.backend, "_needs_thread", False) else nullcontext()

    def hook_facts(self) -> dict[str, Any]:
        """Return the facts for the log record about a receiver's error."""
        return about("receiver_left", self.attempt.lease, self.worker_id)
