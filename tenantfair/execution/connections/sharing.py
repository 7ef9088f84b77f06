"""Bounds the database sessions of the attempts on the shared loop.

An attempt's thread takes a turn before it connects; one turn covers all aliases. When others wait, it gives
its sessions back between two jobs unless a later query may rely on them. That query then takes another turn.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from tenantfair.db.wrapper import Wrapper
from tenantfair.execution.connections.task import TaskSessions
from tenantfair.execution.connections.turns import Turn
from tenantfair.utils.own_connections import own_connections


class SharingSessions(TaskSessions):
    """The sessions of a thread that runs the synchronous jobs of a coroutine."""

    # Gives the thread a job. Without it, the thread keeps its turn until `close()`.
    submit: Callable[[Callable[[], None]], object] | None = None
    # Whether the task has ended, and only the steps after its call are left.
    is_ending = False
    _recalled_by: object = None

    def prepare(self, connection: Any) -> None:
        """Also watch whether later queries may rely on its session."""
        super().prepare(connection)
        if connection.vendor == "postgresql":
            Wrapper.of(connection).watch()

    def _new_turn(self) -> Turn:
        return Turn(self._lease, self._control, self._recall, self.is_ending or self._control.is_asked)

    def _recall(self) -> None:
        if (submit := self.submit) is not None and self._recalled_by is not submit:
            self._recalled_by = submit
            with suppress(RuntimeError):  # the executor has ended with the task
                submit(self._give_back)

    def _give_back(self) -> None:
        self._recalled_by = None
        listed = own_connections()
        wrappers = [each for each in self._wrappers if each.connection in listed]
        if threading.get_ident() == self._thread and not any(each.is_needed for each in wrappers):
            for wrapper in wrappers:
                self._take_back(wrapper.connection)
            self.opened = [each for each in self.opened if each.connection is not None]
            self._end_turn()
