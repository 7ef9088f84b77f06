"""Decides the outcome of an attempt, from what its task returns or raises."""

from __future__ import annotations

import json
import logging
import os
import sys
from collections.abc import Callable, Generator
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from typing import Any, TypeAlias

from django.utils import timezone

from tenantfair import frameworks
from tenantfair.compat import AnyTask, TaskResultStatus, signals
from tenantfair.conf import get_settings
from tenantfair.core import errors, payloads
from tenantfair.core.task_options import asked_wait, asks_hold, options_of, require_arguments_fit
from tenantfair.current import run_metadata
from tenantfair.exceptions import InvalidPayload, RetryAfter, SchemaNotReady, TaskTimeout
from tenantfair.execution.call import Call
from tenantfair.execution.connections import task as sessions
from tenantfair.execution.connections.transactions import OpenTransactions
from tenantfair.execution.context import (
    Attempt,
    AttemptEnded,
    RunContext,
)
from tenantfair.execution.leftovers import keeping_schema, processes
from tenantfair.execution.reporting import Reporter, log_abandoned, logger
from tenantfair.execution.resolve import MOST_MISFITS, is_refused_call
from tenantfair.execution.results import change
from tenantfair.execution.thread_state import SharedCaches
from tenantfair.runs import Abandoned, Completed, Failed, Outcome, Released, Retry, Yielded
from tenantfair.runs.enqueuing import backlog
from tenantfair.runs.notifying import hooks
from tenantfair.runs.notifying.log_facts import about
from tenantfair.runs.outcomes import SCHEMA_ERROR_CLASS, hold_delay, outcome_name, with_text
from tenantfair.telemetry.logs import log_safely
from tenantfair.tenants import set_run_tenant

# Yields the call, is sent a function that returns or raises what the task does, and returns the outcome.
Course: TypeAlias = Generator[Call, Callable[[], Any], Outcome]


class Execution:
    """The rules that give one attempt its outcome."""

    def __init__(self, task: AnyTask, attempt: Attempt, worker_id: str | None, began_at: float) -> None:
        self.task = task
        self.attempt = attempt
        self.worker_id = worker_id
        self._report = Reporter(task, attempt, worker_id, began_at)
        self.backend, self.result = self._report.backend, self._report.result

    def outcome(self, caches: SharedCaches | None, failure: Exception | None) -> Course:
        """Set up the run's tenant in the empty context. Then call the task, or else count `failure`."""
        lease = self.attempt.lease
        tenant_id = lease.tenant_id
        set_run_tenant(tenant_id)
        with self.attempt.monitor.meter.current(lease.claim_token, lease.run_id), ExitStack() as stack:
            stack.enter_context(run_metadata.of_run(tenant_id, lease.metadata))
            if lease.followed_end is not None:
                stack.enter_context(backlog.with_margin())
            if caches is not None:
                caches.install()
                stack.callback(caches.close)
            sessions.running.drop_unused()
            stack.enter_context(keeping_schema())
            entered = stack.enter_context(ExitStack())
            try:
                entered.enter_context(hooks.attempt_context(self.backend, tenant_id))
            except AttemptEnded as ended:  # it got no turn for its query
                return ended.outcome
            except SchemaNotReady as error:
                if failure is None:
                    return self._await_schema(error)
                hooks.note_failed_context()  # the task has run, so its failure still counts
            except BaseException as error:  # like a task's, any error of the context fails one attempt
                hooks.note_failed_context()
                if isinstance(outcome := self._retry(error), Retry | Failed):
                    hooks.count_error()
                return outcome
            if failure is None:
                return self._leave(entered, (yield from self._attempt()))
            try:
                raise failure
            except Exception as error:
                outcome = self._retry(error)
            return self._leave(entered, outcome)

    def _await_schema(self, error: SchemaNotReady) -> Abandoned:
        """Postpone the run. It comes back every few seconds, so only the first time is logged."""
        outcome = Abandoned(self.attempt.lease, str(error), SCHEMA_ERROR_CLASS)
        return outcome if outcome.lease.abandons else log_abandoned(outcome, self.worker_id)

    def _leave(self, entered: ExitStack, outcome: Outcome) -> Outcome:
        """Leave the backend's context. An error fails the attempt, because it may be that of a commit."""
        try:
            entered.close()
        except BaseException as error:  # the project's code, whose SystemExit must not end the worker
            if isinstance(outcome, Retry | Failed):
                hooks.report(error, self._report.hook_facts)
                return outcome  # the task's own error came first, and has been announced
            hooks.count_error()
            lease = self.attempt.lease
            with ExitStack() as stack:
                if lease.failures >= lease.retry_limit:  # for the receivers of the failure
                    stack.enter_context(hooks.working_for(lease.tenant_id, lease.backend, has_caller=False))
                return self._count_failure(error)
        return outcome

    def _attempt(self) -> Course:
        try:
            positional, named = self._arguments()
        except TypeError as error:
            is_well_formed = isinstance(self.result.args, list) and isinstance(self.result.kwargs, dict)
            return self._misfit(error) if is_well_formed else self._fail(error)
        if self.attempt.monitor.lost.is_set():
            return Released(self.attempt.lease, started=False)
        sessions.running.begin_turns()
        self._report.send(signals.task_started)
        transactions = OpenTransactions()
        timeout = (
            self.attempt.lease.timeout or options_of(self.task).timeout or get_settings().default_timeout
        )
        result = yield Call(self.task, self.backend, positional, named, self.attempt.monitor.control, timeout)
        try:
            value = self._call(result, transactions)
        except BaseException as error:  # whatever a task raises is one failed attempt
            self.attempt.raised.append(error)
            if self.attempt.monitor.control.is_abandoned or self._was_stopped_as_lost():
                return Released(self.attempt.lease, started=True)  # the outcome is dropped
            if is_refused_call(self.task, error):
                return self._misfit(error)
            if (ended := _ended_by(error)) is None:
                return self._retry(error)
            return self._end_as(ended.outcome)
        try:
            text = payloads.encode(value, what="result", task_path=self.attempt.lease.task_path)
            value = None if value is None else json.loads(text)
        except BaseException as error:  # a value's own code runs here, and may raise anything
            return self._fail(error)
        change(
            self.result, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now(), _return_value=value
        )
        self._report.send(signals.task_finished)
        return Completed(self.attempt.lease, value, text=text)

    def _end_as(self, outcome: Outcome) -> Outcome:
        """Return the outcome that the task has chosen. Its state is encoded here, and delays no other run."""
        try:
            # Use the current lease: the task's exception may have rolled back a block with checkpoints.
            outcome = with_text(replace(outcome, lease=self.attempt.lease))
        except InvalidPayload as error:
            return self._fail(error)
        if isinstance(outcome, Retry):  # another framework has decided on it
            self._report.retry(outcome)
        return outcome

    def _call(self, result: Callable[[], Any], transactions: OpenTransactions) -> Any:
        """Return `result()`. Raise `TransactionLeftOpen` if it has no error but leaves uncommitted writes.

        A forked child that returns from the task exits here, or it would share this process's sessions.
        """
        process, callers_error = os.getpid(), sys.exception()
        try:
            return self._allowing_yield(result)
        finally:
            error = sys.exception()
            if os.getpid() != process:
                os._exit(_exit_status(error))
            has_failed = not (error is callers_error or _ended_by(error))
            if has_failed and error is not None:
                processes.kill_timed_out(self.attempt.monitor.control, error)
            transactions.end(has_failed=has_failed)

    def _allowing_yield(self, result: Callable[[], Any]) -> Any:
        """Return `result()`. A yield after the time limit is no timeout if the task has made progress."""
        try:
            return result()
        except TaskTimeout as error:
            ended = _ended_by(error.__cause__)
            if ended and self.attempt.may_end_late(ended.outcome):
                raise AttemptEnded(ended.outcome) from error
            if ended and isinstance(ended.outcome, Yielded):
                error.add_note("It has yielded, but its state is the one that the attempt began with.")
            raise

    def _was_stopped_as_lost(self) -> bool:
        return self.attempt.monitor.control.is_asked and self.attempt.monitor.lost.is_set()

    def _arguments(self) -> tuple[list[Any], dict[str, Any]]:
        """Return the call's arguments. Raise `TypeError` if they do not fit the task's signature."""
        positional, named = self.result.args, self.result.kwargs
        if not isinstance(positional, list) or not isinstance(named, dict):
            raise TypeError("the stored arguments are not a list and a mapping")
        if self.task.takes_context:
            positional = [RunContext(task_result=self.result, running=self.attempt), *positional]
        require_arguments_fit(self.task.func, len(positional), tuple(named))
        return positional, named

    def _misfit(self, error: BaseException) -> Outcome:
        """Leave the run to a worker with another version of the task, unless it has waited long enough."""
        lease = self.attempt.lease
        if lease.abandons >= MOST_MISFITS or not self.attempt.monitor.expects_other_code:
            return self._fail(error)
        reason = f"the arguments do not fit this version of {lease.task_path!r}: {error}"
        return log_abandoned(
            Abandoned(lease, errors.safe_error_text(reason, 1024), "builtins.TypeError"), self.worker_id
        )

    def _fail(self, error: BaseException) -> Outcome:
        """End the run as failed; call it while `error` is being handled."""
        self.attempt.note_failure(error)
        safe_error = errors.bounded(errors.from_task(error))
        record = errors.record_of_bounded(safe_error)
        self._report.failed(safe_error, record)
        return Failed(self.attempt.lease, record)

    def _retry(self, error: BaseException) -> Outcome:
        """Count one failure, which may be the run's last; call it while `error` is being handled."""
        if self.attempt.is_excused(error):
            return Released(self.attempt.lease, started=False, interrupted=True)
        # Another framework decides on its own retries.
        is_foreign = isinstance(error, RetryAfter) and frameworks.is_foreign(self.attempt.lease.task_path)
        if is_foreign or not options_of(self.task).allows_retry(error):
            return self._fail(error)
        return self._count_failure(error)

    def _count_failure(self, error: BaseException) -> Retry:
        self.attempt.note_failure(error)
        safe_error = errors.bounded(errors.from_task(error))
        lease, record = self.attempt.lease, errors.record_of_bounded(safe_error)
        retry = Retry(lease, record, None)
        if asks_hold(error):
            retry = Retry(lease, record, hold_delay(self._retry_delay(error)), holds=True)
        if outcome_name(retry) == "failed":
            self._report.failed(safe_error, record)
            return retry
        if not retry.holds:
            delay = self._retry_delay(error)
            retry = Retry(lease, record, delay, backoff=self.attempt.monitor.backoff(lease.failures))
        self._report.retry(retry, safe_error)
        return retry

    def _retry_delay(self, failure: BaseException) -> timedelta | None:
        """Return the wait of a `RetryAfter`, or else of `retry_backoff`; None if that fails."""
        lease = self.attempt.lease
        try:
            asked = asked_wait(failure)
            return options_of(self.task).retry_delay(lease.failures + 1) if asked is None else asked
        except Exception as error:
            hooks.count_error()
            log_safely(
                logger,
                logging.ERROR,
                "Run %s: RetryAfter or retry_backoff failed, so %s applies",
                lease.run_id,
                "the longest hold" if asks_hold(failure) else "the default back-off",
                exc_info=errors.bounded(error),
                extra=about("backoff_failed", lease, self.worker_id),
            )
            return None


def _ended_by(error: BaseException | None) -> AttemptEnded | None:
    """Return the `AttemptEnded` in `error`, also if it is the only member of an exception group."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error if isinstance(error, AttemptEnded) else None


def _exit_status(error: BaseException | None) -> int:
    """Return the exit status of an interpreter that ends with `error`."""
    status = error.code if isinstance(error, SystemExit) else error
    return status & 0xFF if isinstance(status, int) else int(status is not None)
