"""Interrupts a task's call from another thread, with the queries and processes that it waits for."""

from __future__ import annotations

import threading
from collections.abc import Callable

from tenantfair.db.queries import cancel_queries
from tenantfair.execution import leftovers
from tenantfair.execution.connections.task import running
from tenantfair.execution.control import CallControl


def interrupt(control: CallControl) -> None:
    """Raise `TaskInterrupted` in the call, cancel its queries and kill its processes. Return at once."""
    # List its sessions and processes first: the interrupted task may begin others at once, to clean up.
    waiting = [] if (thread := control.thread) is None else running.busy_sessions(thread)
    stop_leftovers = leftovers.stopper(control)
    control.interrupt()
    in_thread(stop_leftovers)
    if waiting:
        in_thread(cancel_queries, waiting)


def interrupt_softly(control: CallControl) -> None:
    """Raise the error of the call's soft limit in it, and cancel its queries. Return at once."""
    waiting = [] if (thread := control.thread) is None else running.busy_sessions(thread)
    control.interrupt_softly()
    if waiting:
        in_thread(cancel_queries, waiting)


def in_thread(function: Callable[..., object], *arguments: object) -> None:
    """Call a function that may wait for the network or the project's code, without delaying other tasks."""
    try:
        threading.Thread(target=function, args=arguments, name="tenantfair-stop", daemon=True).start()
    except RuntimeError:  # the system has no thread
        function(*arguments)
