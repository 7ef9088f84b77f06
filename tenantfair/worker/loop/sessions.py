"""Bounds the database sessions of the attempts on the shared loop.

An attempt's thread takes a turn before it connects; one turn covers all aliases. When others wait, it gives
its sessions back between two jobs unless a later query may rely on them. That query then takes another turn.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any, TypeAlias

from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.utils.connection import ConnectionDoesNotExist

from tenantfair.execution import pools
from tenantfair.execution.connections import TaskConnections
from tenantfair.execution.turns import Turn
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.loop.session_state import SessionState
from tenantfair.worker.loop.spares import Spares

Submit: TypeAlias = Callable[[Callable[[], None]], object]


class Sessions:
    """The sessions of the thread that creates it.

    `submit` gives the thread a job. Without it, the thread keeps its turn until `close()`.
    """

    def __init__(self, held: HeldLease, spares: Spares, submit: Submit | None = None) -> None:
        self.submit = submit
        # Whether the task has ended, and only the steps after its call are left.
        self.is_ending = False
        self._lease = held.lease
        self._control = held.monitor.control
        self._spares = spares
        self._thread = threading.get_ident()
        self._states: list[SessionState] = []
        self._own = TaskConnections()
        # Only a thread that has a turn takes idle sessions, so the turns bound those too.
        self._borrowed: TaskConnections | None = None
        self._generation = 0
        self._recalled_by: Submit | None = None

    def open(self) -> None:
        """Make each of this thread's connections wait for a turn before it connects."""
        self._own.before_task(self._control)
        for alias in list(connections):
            # An alias may lack its driver, or be removed by a task in another thread.
            with suppress(ImproperlyConfigured, ConnectionDoesNotExist):
                if (connection := connections[alias]).vendor == "postgresql":
                    self._states.append(SessionState(connection, partial(self._take_turn, alias)))

    def close(self) -> None:
        """Discard this thread's connections, and end its turn."""
        self._states.clear()
        try:
            (self._borrowed or self._own).after_task()
            self._own.close()
        finally:
            self._end_turn()

    def _take_turn(self, alias: str) -> None:
        if not self._states:  # the task has kept the connection object, and nothing would end this turn
            return
        is_urgent = self.is_ending or self._control.is_asked
        turn = partial(Turn, self._lease, self._control, self._recall, is_urgent)
        # Always in this order, so that no two threads wait for each other.
        self._spares.turns.take(self._thread, turn(), alias)
        pools.take_turn(self._thread, turn(), alias)
        self._control.has_had_turn = True
        if self._borrowed is None:
            self._generation, self._borrowed = self._spares.generation, self._spares.take_sessions()
            self._borrowed.before_task(self._control)

    def _recall(self) -> None:
        if (submit := self.submit) is not None and self._recalled_by is not submit:
            self._recalled_by = submit
            with suppress(RuntimeError):  # the executor has ended with the task
                submit(self._give_back)

    def _give_back(self) -> None:
        self._recalled_by = None
        if threading.get_ident() == self._thread and not any(state.is_needed for state in self._states):
            for state in self._states:
                (self._borrowed or self._own).take_back(state.connection)
            self._end_turn()

    def _end_turn(self) -> None:
        borrowed, self._borrowed = self._borrowed, None
        if borrowed is not None:
            if self._control.is_asked:
                # The cancellation of a query may still be on its way to one of these sessions.
                borrowed.close()
            self._spares.return_sessions(borrowed, self._generation)
        pools.end_turn(self._thread)
        self._spares.turns.end(self._thread)


def run_job(held: HeldLease, spares: Spares, job: Callable[..., Any], *args: Any) -> Any:
    """Run a job of an attempt's default executor, such as a call of `asyncio.to_thread()`."""
    with closing(Sessions(held, spares)) as sessions:
        sessions.open()
        return job(*args)
