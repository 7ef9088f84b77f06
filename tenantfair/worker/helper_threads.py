"""Runs the project's code, and work on other databases, where it cannot delay the maintenance thread."""

from __future__ import annotations

import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from django.db import connections

from tenantfair.db.deadlines import Deadline
from tenantfair.periodic.ticker import fulfil
from tenantfair.utils.own_connections import close_own_connections, connections_now, own_connections
from tenantfair.worker.config import WorkerConfig
from tenantfair.worker.connections.own import WorkerConnections

T = TypeVar("T")

# A lane gets another thread when its calls have not moved for this long.
_STUCK_SECONDS: Final = 0.25
_MOST_THREADS: Final = 4
# Long enough for the next call of a batch, and too short for an idle connection to break unnoticed.
_LINGER_SECONDS: Final = 0.05
# Far above the other threads' deadline, because the project's queries may be slow.
STATEMENT_SECONDS: Final = 120.0


@dataclass(slots=True)
class _Lane:
    calls: deque[tuple[Future[Any], Callable[[], Any]]] = field(default_factory=deque)
    threads: int = 0
    unfinished: int = 0
    moved_at: float = 0.0


class Helpers:
    """Threads that live only while there are calls. Each has new connections, which end with it."""

    def __init__(self, config: WorkerConfig, own: WorkerConnections) -> None:
        self._config = config
        self._connections = own
        self._changed = threading.Condition()
        self._lanes: defaultdict[str, _Lane] = defaultdict(_Lane)

    def start(self, lane: str, function: Callable[[], T], /) -> Future[T]:
        """Call `function` after the earlier calls of `lane`, or beside them if they are stuck."""
        future: Future[T] = Future()
        with self._changed:
            self._lanes[lane].calls.append((future, function))
            self._lanes[lane].unfinished += 1
            self._changed.notify_all()
            self._staff(self._lanes[lane])
        return future

    def relieve(self) -> None:
        """Give each lane that is stuck another thread. Call it regularly."""
        with self._changed:
            for lane in self._lanes.values():
                self._staff(lane)

    def wait(self, seconds: float) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not any(lane.threads for lane in self._lanes.values()), seconds)

    @property
    def unfinished(self) -> int:
        """How many calls wait or run."""
        with self._changed:
            return sum(lane.unfinished for lane in self._lanes.values())

    def cancel(self) -> None:
        """Forget the calls that have not begun."""
        with self._changed:
            for lane in self._lanes.values():
                while lane.calls:
                    lane.calls.pop()[0].cancel()
                    lane.unfinished -= 1

    def _staff(self, lane: _Lane) -> None:
        is_stuck = time.monotonic() - lane.moved_at > _STUCK_SECONDS and lane.threads < _MOST_THREADS
        if lane.calls and (is_stuck or not lane.threads):
            # A daemon, unlike the threads of an executor: a call that hangs must not keep the process alive.
            thread = threading.Thread(target=self._work, args=[lane], name="tenantfair-tenants", daemon=True)
            with suppress(RuntimeError):  # the system has no thread now; `relieve()` tries again
                thread.start()
                lane.threads, lane.moved_at = lane.threads + 1, time.monotonic()

    def _work(self, lane: _Lane) -> None:
        with self._config.naming_database(), self._new_connections():
            while (call := self._take(lane)) is not None:
                fulfil(*call)
                with self._changed:
                    lane.unfinished -= 1
                for connection in own_connections():
                    if connection.errors_occurred:
                        with suppress(Exception):
                            connection.close()

    def _take(self, lane: _Lane) -> tuple[Future[Any], Callable[[], Any]] | None:
        with self._changed:
            lane.moved_at = time.monotonic()
            if self._changed.wait_for(lambda: lane.calls, _LINGER_SECONDS):
                return lane.calls.popleft()
            lane.threads -= 1
            self._changed.notify_all()
            return None

    @contextmanager
    def _new_connections(self) -> Iterator[None]:
        """Install a connection outside the pool for each PostgreSQL database. It opens when it is used."""
        with ExitStack() as stack:
            stack.callback(close_own_connections)
            for alias in connections_now():
                with suppress(Exception):  # an alias that cannot be loaded fails the code that uses it
                    if connections[alias].vendor == "postgresql":
                        connection = stack.enter_context(self._connections.for_project(alias))
                        stack.enter_context(connection.execute_wrapper(within_deadline))
            yield


def within_deadline(execute: Callable[..., T], sql: Any, params: Any, many: bool, context: Any) -> T:
    """Run a statement, and break its connection if that stops answering."""
    with Deadline(lambda: context["connection"].connection, STATEMENT_SECONDS):
        return execute(sql, params, many, context)
