"""The moments at which leftovers end: when an attempt is stopped, when it ends, and with the process."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Hashable

from tenantfair.execution.control import CallControl
from tenantfair.execution.leftovers import owners, processes, threads
from tenantfair.execution.leftovers.owners import Owner
from tenantfair.runs import Completed, Outcome, Snoozed, Waiting, Yielded
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.execution")


def ending(control: CallControl, attempt: Callable[[], Outcome]) -> Outcome:
    """Return `attempt()`, and end what the call under `control` has started. Use it within `watching()`."""
    owner, outcome = begin(control, threading.get_ident()), None
    try:
        outcome = attempt()
        return outcome
    finally:
        end(owner, outcome)


def begin(control: CallControl, key: Hashable) -> Owner:
    """Return the owner of what the call under `control` is going to start."""
    owner = owners.running[key] = Owner(control, key)
    return owner


def end(owner: Owner, outcome: Outcome | None, *, may_block: bool = True) -> None:
    """End what an attempt has started. It must be allowed to block if that has processes or was stopped."""
    if owner.is_cut_off:
        # The task has seen its process die, so whatever it has made of that must not be stored.
        threading.Event().wait()
    owner.ended_at = time.monotonic()
    del owners.running[owner.key]
    try:
        is_asked = owner.control.is_asked
        is_normal = isinstance(outcome, (Completed, Snoozed, Waiting, Yielded)) and not is_asked
        processes.end(owner, is_normal=is_normal)
        if is_asked:
            threads.stop(owner)
        if may_block:
            threads.sweep()
    except Exception:  # the attempt's outcome must not be lost for it
        log_safely(logger, logging.WARNING, "What a task has started could not be ended", exc_info=True)


def stopper(control: CallControl) -> Callable[[], None]:
    """Return a function that ends what the call under `control` has started until now. It may block."""
    owner = owners.running.get(control) or owners.running.get(control.thread)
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
