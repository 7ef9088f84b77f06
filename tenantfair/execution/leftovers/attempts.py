"""The moments at which leftovers end: when an attempt is stopped, when it ends, and with the process."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable

from tenantfair.execution.control import CallControl
from tenantfair.execution.leftovers import owners, processes, threads
from tenantfair.execution.leftovers.owners import Owner
from tenantfair.runs import Completed, Outcome, Snoozed, Waiting, Yielded
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.execution")


def ending(control: CallControl, attempt: Callable[[], Outcome]) -> Outcome:
    """Return `attempt()`, and end what the call under `control` has started. Use it within `watching()`."""
    owner = Owner(control, threading.get_ident())
    owners.running[owner.thread] = owner
    outcome = None
    try:
        outcome = attempt()
        return outcome
    finally:
        if owner.is_cut_off:
            # The task has seen its process die, so whatever it has made of that must not be stored.
            threading.Event().wait()
        owner.ended_at = time.monotonic()
        del owners.running[owner.thread]
        try:
            is_normal = isinstance(outcome, (Completed, Snoozed, Waiting, Yielded)) and not control.is_asked
            processes.end(owner, is_normal=is_normal)
            if control.is_asked:
                threads.stop(owner)
            threads.sweep()
        except Exception:  # the attempt's outcome must not be lost for it
            log_safely(logger, logging.WARNING, "What a task has started could not be ended", exc_info=True)


def stopper(control: CallControl) -> Callable[[], None]:
    """Return a function that ends what the call under `control` has started until now. It may block."""
    owner = owners.running.get(control.thread or 0)
    if owner is None or owner.control is not control:
        return lambda: None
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
