"""The moments at which leftovers end: when an attempt is stopped, when it ends, and with the process."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from typing import Final

from tenantfair.conf import get_settings
from tenantfair.execution.control import CallControl
from tenantfair.execution.leftovers import owners, processes, threads
from tenantfair.execution.leftovers.owners import Owner
from tenantfair.runs import Completed, Outcome, Snoozed, Waiting, Yielded
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.execution")

CHECK_SECONDS: Final = 0.2


def ending(control: CallControl, attempt: Callable[[], Outcome], *, awaits_jobs: bool = True) -> Outcome:
    """Return `attempt()`, and end what the call under `control` has started. Use it within `watching()`."""
    owner, outcome = begin(control, threading.get_ident()), None
    try:
        outcome = attempt()
        return outcome
    finally:
        if not awaits_jobs:
            owner.jobs.clear()
        end(owner, outcome)


def begin(control: CallControl, key: Hashable) -> Owner:
    """Return the owner of what the call under `control` is going to start."""
    owner = owners.running[key] = Owner(control, key)
    return owner


def end(owner: Owner, outcome: Outcome | None, *, may_block: bool = True) -> None:
    """End what an attempt has started. It must be allowed to block if that has processes or was stopped."""
    control = owner.control
    if control.is_asked:
        with _logging_errors():
            processes.stop(processes.started_by(owner))
            threads.stop(owner)
            # No retry may run beside the others. If they go on, the attempt is stuck, and its process ends.
            while may_block and not control.is_abandoned and (owner.jobs or processes.any_left(owner)):
                time.sleep(CHECK_SECONDS)
                _cancel_blocked_jobs(owner)
    if owner.is_cut_off:
        # The task has seen its process die, so whatever it has made of that must not be stored.
        threading.Event().wait()
    owner.ended_at = time.monotonic()
    del owners.running[owner.key]
    with _logging_errors():
        processes.end(owner, is_normal=isinstance(outcome, (Completed, Snoozed, Waiting, Yielded)))
        if may_block:
            threads.sweep()


def _cancel_blocked_jobs(owner: Owner) -> None:
    """Cancel the jobs that wait only behind those of others, before the attempt counts as stuck for them."""
    jobs, waited = list(owner.jobs), time.monotonic() - owner.control.asked_at
    if (
        jobs
        and waited > get_settings().stop_grace - 3 * CHECK_SECONDS
        and not any(job.running() for job in jobs)
    ):
        count = sum(job.cancel() for job in jobs)
        log_safely(
            logger, logging.WARNING, "A stopped task's jobs had not begun, and are cancelled: %d", count
        )


@contextmanager
def _logging_errors() -> Iterator[None]:
    try:
        yield
    except Exception:  # the attempt's outcome must not be lost for it
        log_safely(logger, logging.WARNING, "What a task has started could not be ended", exc_info=True)


def stopper(control: CallControl) -> Callable[[], None]:
    """Return a function that ends what the call under `control` has started until now. It may block."""
    owner = owners.running.get(control) or owners.running.get(control.thread)
    if owner is None or owner.control is not control:
        return lambda: None
    processes.note_wait(owner)
    children = processes.started_by(owner)

    def stop() -> None:
        processes.stop(children)
        threads.stop(owner)

    return stop


def kill_all() -> None:
    """Kill the processes that tasks have started, because this process is about to end."""
    for owner in list(owners.running.values()):
        if processes.started_by(owner):
            owner.is_cut_off = owner.control.is_abandoned = True
    processes.kill_all()
