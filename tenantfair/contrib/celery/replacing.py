"""A task that has replaced itself by several. The last of them has its id, and reaches its run as a signal.

The run is scheduled meanwhile, and looks at the earlier steps now and then: a cancelled one tells no one.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import wraps
from typing import Any, Final
from uuid import UUID

from celery import Signature, Task, states
from celery.backends.base import DisabledBackend
from django.db import transaction

from tenantfair import runs
from tenantfair.contrib.celery import canvas, current, ends, options, revoking
from tenantfair.contrib.celery.messages import NESTING, Message, latest_message
from tenantfair.exceptions import RunBusy, RunNotActive
from tenantfair.runs.actions.single import cancel_unannounced, run_now

# The signal that tells a run which has given up from one that was revoked, or cancelled by an operator.
_GIVEN_UP: Final = "given up"
_SHORTEST_PAUSE: Final = timedelta(minutes=1)


def _marking_last_step(replace: Callable[..., Any]) -> Callable[..., Any]:
    """Have each replacement end in one marked step. Celery misses the body of a chord."""

    @wraps(replace)
    def replace_marked(self: Task, sig: Signature) -> Any:
        if current.of_task(self.request.id) is not None:
            if canvas.last_part(sig).get("subtask_type") == "group":
                sig |= self.app.tasks["celery.accumulate"].s(index=0)
            canvas.last_part(sig)["options"][NESTING] = self.request.get(NESTING, 0) + 1
        return replace(self, sig)

    return replace_marked


Task.replace = _marking_last_step(Task.replace)


def note_step(attempt: current.Attempt, message: Message) -> None:
    """If `message` is part of the attempt's replacement, note the steps that precede the last one."""
    if message.nesting <= attempt.message.nesting:
        return
    if current.held.get() is not None:  # a chord's member
        attempt.replacement = [canvas.join_id(message.headers["group"])]
        return
    chain = message.decode(options.get_app())[2].get("chain") or []
    steps, own_id = [message.task_id, *canvas.step_ids(reversed(chain))], attempt.message.task_id
    attempt.replacement = steps[: steps.index(own_id)] if own_id in steps else attempt.replacement or []


def pause(enqueued_at: datetime) -> timedelta:
    """Return the time until the next look. It grows, so that many such runs do not hold up their steps."""
    return max(_SHORTEST_PAUSE, (datetime.now(UTC) - enqueued_at) / 4)


def deliver(last: Message, run: runs.RunView, using: str | None) -> bool:
    """Give the last step to the replaced task's run. Return False if it needs a run of its own instead."""
    if latest_message(run.args[0], run.saved_state).nesting >= last.nesting:
        return True  # the step before it has run twice
    try:
        run = runs.signal(run.run_id, last.stored(), tenant_id=runs.ALL_TENANTS, using=using)
    except RunNotActive:
        run = runs.get(run.run_id, tenant_id=runs.ALL_TENANTS, using=using)
        return run.state == "cancelled" and _GIVEN_UP not in run.pending_signals
    if run.state == "scheduled":
        with suppress(RunBusy, RunNotActive):  # it has started, or will after its pause
            run_now(run.run_id, tenant_id=runs.ALL_TENANTS, using=using)
    return True


def give_up(run_id: UUID, alias: str) -> bool:
    """Cancel a replaced task's run and return True, unless a signal has reached it just now."""
    with transaction.atomic(using=alias):
        if runs.signal(run_id, _GIVEN_UP, tenant_id=runs.ALL_TENANTS, using=alias).pending_signals != [
            _GIVEN_UP
        ]:
            transaction.set_rollback(True, using=alias)
            return False
        cancel_unannounced(run_id, using=alias)
    return True


def give_up_if_broken(task: Task, attempt: current.Attempt, steps: list[str]) -> bool:
    """Give up if the last step will not be sent without an operator's retry. Return whether it has."""
    message, alias = attempt.message, attempt.context.running.using
    has_backend = not isinstance(task.backend, DisabledBackend)
    if has_backend and task.backend.get_state(message.task_id) in states.PROPAGATE_STATES:
        return give_up(message.run_id, alias)
    if not ends.among(steps, "failed", "cancelled", "poisoned"):
        return False
    with transaction.atomic(using=alias):
        if has_given_up := give_up(message.run_id, alias):
            revoking.announce(message)
    return has_given_up
