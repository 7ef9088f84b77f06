"""Forwards the runs of tenants that have moved to another database."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, Final

from tenantfair import databases
from tenantfair.db.deadlines import Deadline
from tenantfair.moving import forwarding
from tenantfair.moving.route import Route
from tenantfair.worker.backoff import is_logged
from tenantfair.worker.sessions import WorkerConnections

_ROUND_SECONDS: Final = 2.0


class Forwarder:
    """Looks for such runs in rounds. Each target gets a thread from `start`, so it delays no other."""

    def __init__(
        self, connections_of: WorkerConnections, *, start: Callable[[Callable[[], None]], Future[None]]
    ) -> None:
        self._connections = connections_of
        self._start = start
        self._rounds: dict[str, Future[None]] = {}
        self._failures: Counter[str] = Counter()
        self._next_at = 0.0

    @property
    def is_sending(self) -> bool:
        """Whether a round has begun, and `collect()` has not seen its end."""
        return bool(self._rounds)

    def collect(self) -> None:
        """Note the rounds that have ended, and raise an error that is to be logged."""
        for target in [target for target, each in self._rounds.items() if each.done()]:
            ended = self._rounds.pop(target)
            self._failures[target] = 0 if ended.exception() is None else self._failures[target] + 1
            if is_logged(self._failures[target]):
                ended.result()

    def step(self) -> float:
        """Call `begin()` if it is due, and return the seconds until the next time."""
        if len(databases.aliases()) == 1:
            return math.inf
        self.collect()
        if (wait := self._next_at - time.monotonic()) > 0:
            return wait
        self._next_at = time.monotonic() + _ROUND_SECONDS
        self.begin()
        return _ROUND_SECONDS

    def begin(self) -> None:
        """Begin a round for each target that has runs waiting and no round under way."""
        routes = forwarding.pending(self._connections.alias)
        for target in {route.target for route in routes}.difference(self._rounds):
            own = [route for route in routes if route.target == target]
            self._rounds[target] = self._start(partial(self._send, own))

    def _send(self, routes: Sequence[Route]) -> None:
        with self._watched_connections():
            forwarding.forward(routes)

    @contextmanager
    def _watched_connections(self) -> Iterator[None]:
        """Use connections that are all broken when no statement has begun on any of them for a deadline."""
        deadlines: list[Deadline] = []

        def renew(execute: Callable[..., Any], *arguments: Any) -> Any:
            for deadline in deadlines:
                deadline.renew()
            return execute(*arguments)

        with ExitStack() as stack:
            for alias in databases.aliases():
                connection = stack.enter_context(self._connections.own(alias))
                stack.enter_context(connection.execute_wrapper(renew))
                session = partial(getattr, connection, "connection")
                deadlines.append(stack.enter_context(Deadline(session, self._connections.deadline_seconds)))
            yield
