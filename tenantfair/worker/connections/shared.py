"""One connection for several of a worker's services, with a spare while one of them is slow."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from django.db.backends.base.base import BaseDatabaseWrapper

from tenantfair.db import dedicated, sqlstates
from tenantfair.db.deadlines import Deadline, Patience

# How long a thread waits for its turn before it opens a spare. Most steps are far shorter.
_TURN_SECONDS: Final = 0.05
# How long a spare stays open after a slow step. Those come in a row, as when a tick fans out.
_SPARE_SECONDS: Final = 5.0


class SharedConnection:
    """A connection that threads use in turn. One that finds it taken for long opens a spare.

    If the server is too full for that, the thread waits up to `seconds` more.
    """

    def __init__(self, create: Callable[[], BaseDatabaseWrapper], seconds: float, patience: Patience) -> None:
        self._create = create
        self._seconds, self._patience = seconds, patience
        self._changed = threading.Condition()
        # The open connections that nobody uses.
        self._free: list[BaseDatabaseWrapper] = []
        self._keep_spares_until = 0.0
        self._waiting: list[int] = []
        self._users = self._taken = 0

    @contextmanager
    def joined(self) -> Iterator[None]:
        """Count this thread as a user during the block. The last one to leave closes the connection."""
        with self._changed:
            self._users += 1
        try:
            yield
        finally:
            with self._changed:
                self._users -= 1
                while self._free and not self._users:
                    self._free.pop().close()

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Install the shared connection, or else a spare, as this thread's for the block."""
        connection = self._take(_TURN_SECONDS) or self._take_spare()
        began = time.monotonic()
        try:
            with dedicated.installed(connection):
                yield
        finally:
            self._give_back(connection, began)

    def _take(self, seconds: float) -> BaseDatabaseWrapper | None:
        """Wait for a free connection. Threads queue, or a busy one would take it again and again."""
        me = threading.get_ident()

        def is_my_turn() -> bool:
            return self._waiting[0] == me and bool(self._free or not self._taken)

        with self._changed:
            self._waiting.append(me)
            has_turn = self._changed.wait_for(is_my_turn, seconds)
            self._waiting.remove(me)
            self._changed.notify_all()
            if not has_turn:
                return None
            self._taken += 1
            return self._free.pop() if self._free else self._unopened()

    def _take_spare(self) -> BaseDatabaseWrapper:
        spare = self._unopened()
        try:
            with Deadline(lambda: spare.connection, self._seconds, patience=self._patience):
                dedicated.open_session(spare)
        except Exception as error:  # the step will meet it again, and knows what to do about it
            spare.close()
            if sqlstates.is_refusal(error) and (connection := self._take(self._seconds)):
                return connection
        with self._changed:
            self._taken += 1
        return spare

    def _unopened(self) -> BaseDatabaseWrapper:
        connection = self._create()
        connection.inc_thread_sharing()
        return connection

    def _give_back(self, connection: BaseDatabaseWrapper, began: float) -> None:
        with self._changed:
            self._taken -= 1
            self._changed.notify_all()
            if connection.connection is None:
                return
            if (now := time.monotonic()) - began > _TURN_SECONDS:
                self._keep_spares_until = now + _SPARE_SECONDS
            while self._free and now >= self._keep_spares_until:
                self._free.pop().close()
            self._free.append(connection)
