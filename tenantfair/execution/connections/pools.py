"""Fits Django's connection pools to a worker, so that no task times out waiting for a connection.

A running task holds at most one connection of each alias. So a pool whose size the project has not stated
may grow to one connection for each thread. A stated size is kept. If it is too small, the worker runs fewer
tasks at once (`worker.startup.preflight`), or the tasks that use that alias take turns.

One turn covers all the pools that are too small, so tasks that use two of them cannot wait for each other.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Final

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections

from tenantfair.conf import get_settings
from tenantfair.db import internals, sqlstates
from tenantfair.db.other_connections import pooled_aliases
from tenantfair.execution.connections.store import IDLE_SECONDS
from tenantfair.execution.connections.turns import Turns
from tenantfair.execution.connections.waiting import QUIET_SECONDS

# The size of a psycopg pool for which none is given.
_DEFAULT_SIZE: Final = 4
# How long each thread of a discarded pool gets to end. psycopg logs a warning for one that is late.
_CLOSING_SECONDS: Final = 0.2
# How many connections the coroutines on a shared loop may have if no setting says so.
_LOOP_CONNECTIONS: Final = 20
# A task waits for its pool in steps of this length, between which it can be stopped.
_STEP_SECONDS: Final = 0.25
# After a failure, a pool doubles its pauses for this long. Then the next request makes it begin anew.
_RECONNECT_SECONDS: Final = 3.0


def stated_sizes() -> dict[str, int]:
    """Return how many connections each pool may hold, for the aliases whose settings say so."""
    sizes = {alias: _stated_size(_fitter.stated(alias)) for alias in pooled_aliases()}
    # psycopg refuses other values when the pool is created.
    return {alias: size for alias, size in sizes.items() if isinstance(size, int) and size > 0}


@contextmanager
def fitted_to(threads: int, share: float = 1) -> Iterator[None]:
    """Let the pools serve `threads` more tasks during the block, and restore their settings afterwards.

    A worker with only a `share` of its command's threads keeps only that share of `min_size` open.
    """
    try:
        _fitter.add(threads, share)
        _find_small_pools()
        yield
    finally:
        _fitter.add(-threads)
        _find_small_pools()


def _find_small_pools() -> None:
    sizes = {alias: size for alias, size in stated_sizes().items() if size < _fitter.threads}
    _turns.size = min(sizes.values(), default=_turns.size)
    _fitter.small = frozenset(sizes)


def turns_for_loop(aliases: Iterable[str]) -> Turns:
    """Return the turns for the coroutines of a worker on `aliases`. A stated pool size is their limit."""
    settings, sizes = get_settings(), stated_sizes()
    stated = [sizes[alias] for alias in (DEFAULT_DB_ALIAS, *aliases) if alias in sizes]
    size = min(filter(None, [settings.event_loop_connections, *stated]), default=_LOOP_CONNECTIONS)
    return Turns(size, keeps_room=settings.has_tenants)


def discard() -> None:
    """Close the pools with their threads. Django opens a new one when it needs a connection."""
    for alias in pooled_aliases():
        internals.discard_pool(connections[alias], _CLOSING_SECONDS)


def open_on_demand() -> None:
    """Close the pools, and let new ones begin empty. For task processes."""
    discard()
    for alias in pooled_aliases():
        options = connections.settings[alias]["OPTIONS"]
        size = _stated_size(stated := options["pool"]) or _DEFAULT_SIZE
        # An idle process gives its session up, because the task of another may be waiting for that place.
        sizes = {"min_size": 0, "max_size": size, "max_idle": IDLE_SECONDS}
        options["pool"] = _fitted(stated, 1, 1) | sizes


def get_session(connection: Any, connect: Callable[..., Any], params: dict[str, Any], began_at: float) -> Any:
    """Return `connect(params)`, which takes a session from the pool, or soon raise a refusal.

    The pool's timeout ends the wait only if the server is away. It counts from `began_at`.
    """
    pool = connection.pool
    try:
        with internals.limited_pool_wait(connection, _STEP_SECONDS):
            return connect(params)
    except psycopg.OperationalError:
        if pool.closed:
            raise
    waited = time.monotonic() - began_at
    try:
        if pool.get_stats().get("connections_errors"):  # a pool keeps the server's answer to itself
            psycopg.connect(**params).close()
    except psycopg.OperationalError as error:
        if sqlstates.is_refusal(error) or waited >= pool.timeout:
            raise
    # A pool grows by one session at a time, so a short wait is usual. Without a reason it is not logged.
    raise psycopg.errors.TooManyConnections("its pool has none free" if waited > QUIET_SECONDS else "")


def small_pool_turns(alias: str) -> Turns | None:
    """Return the turns for the pool of `alias`, if that is too small for all tasks."""
    return _turns if alias in _fitter.small else None


def end_turn(thread: int) -> None:
    """Let another task use the small pools, after the task in `thread` has returned its sessions."""
    _turns.end(thread)


class _Fitter:
    """Changes the pools' settings while any worker runs in this process.

    It changes the settings and not only the pools, because Django creates a new pool after an outage.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.threads = 0
        # The aliases whose stated size is below that.
        self.small: frozenset[str] = frozenset()
        # By alias: its OPTIONS, and what the project has given as their "pool".
        self._originals: dict[str, tuple[dict[str, Any], Any]] = {}

    def stated(self, alias: str) -> Any:
        """Return the project's own "pool" option."""
        with self._lock:
            original = self._originals.get(alias)
            return original[1] if original else connections.settings[alias]["OPTIONS"]["pool"]

    def add(self, threads: int, share: float = 1) -> None:
        """Fit the pools to `threads` more tasks, or to fewer if it is negative."""
        with self._lock:
            is_first = self.threads == 0
            self.threads += threads
            if is_first:
                # All are read before one is changed, because aliases may share their OPTIONS.
                by_alias = {alias: connections.settings[alias]["OPTIONS"] for alias in pooled_aliases()}
                self._originals = {alias: (options, options["pool"]) for alias, options in by_alias.items()}
            for alias, (options, stated) in self._originals.items():
                options["pool"] = _fitted(stated, self.threads, share) if self.threads else stated
                connection: Any = connections[alias]
                if is_first or not self.threads:
                    # A connection that the host has taken, as in a system check, stays usable. It belongs to
                    # the old pool, so no task misses it.
                    internals.discard_pool(connection, _CLOSING_SECONDS)
                elif _stated_size(stated) is None:
                    with suppress(ImproperlyConfigured, TypeError, ValueError):  # it cannot be created
                        connection.pool.resize(_DEFAULT_SIZE, options["pool"]["max_size"])
            if not self.threads:
                self._originals = {}


_fitter: Final = _Fitter()
_turns: Final = Turns(1)


def _stated_size(stated: Any) -> object:
    """Return the maximum size that a "pool" option states. Without `max_size`, psycopg uses `min_size`."""
    if not isinstance(stated, Mapping):
        return None
    return stated.get("min_size") if stated.get("max_size") is None else stated["max_size"]


def _fitted(stated: Any, threads: int, share: float) -> dict[str, Any]:
    # All threads may wait at once while the pool grows.
    fitted = {**(stated if isinstance(stated, Mapping) else {}), "max_waiting": 0}
    fitted.setdefault("reconnect_timeout", _RECONNECT_SECONDS)
    if _stated_size(stated) is None:
        # One to spare, for the project's own threads.
        fitted["max_size"] = max(threads + 1, _DEFAULT_SIZE)
    if share < 1 and isinstance(least := fitted.get("min_size", _DEFAULT_SIZE), int):
        fitted |= {"max_size": _stated_size(fitted), "min_size": math.ceil(least * share)}
    return fitted
