"""Fits Django's connection pools to a worker, so that no task times out waiting for a connection.

A running task holds at most one connection of each alias. So a pool whose size the project has not stated
may grow to one connection for each thread. A stated size is kept. If it is too small, the worker runs fewer
tasks at once (`worker.preflight`), or the tasks that use that alias take turns.

A task may hang during its turn. When no turn has ended for a while, the waiting runs are put off, so that
their threads serve other runs.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import partial
from typing import Any, Final
from uuid import UUID

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from tenantfair.claim.records import Lease
from tenantfair.conf import get_settings
from tenantfair.db import internals
from tenantfair.execution.context import AttemptEnded
from tenantfair.execution.control import CallControl
from tenantfair.runs import Outcome, Released, Snoozed
from tenantfair.runs.log_facts import run_facts
from tenantfair.telemetry.logs import EventLog

log = EventLog(logging.getLogger("tenantfair.worker"))

# The size of a psycopg pool for which none is given.
_DEFAULT_SIZE: Final = 4
# How long each thread of a discarded pool gets to end. psycopg logs a warning for one that is late.
_CLOSING_SECONDS: Final = 0.2
# A thread that waits for its turn wakes this often, so that it can be interrupted if its run is lost.
_TURN_SECONDS: Final = 0.1
# After this long without a free turn, the waiting runs are put off for as long again.
_PATIENCE_SECONDS: Final = 10.0
# The same where leases are recovered manually. There, only an operator starts such a run again.
_MANUAL_PATIENCE_SECONDS: Final = 600.0


def pooled_aliases() -> list[str]:
    """Return the PostgreSQL aliases that have a pool."""
    # A copy, because a task in another thread may add an alias.
    return [
        alias
        for alias, database in list(connections.settings.items())
        if database.get("OPTIONS", {}).get("pool") and connections[alias].vendor == "postgresql"
    ]


def stated_sizes() -> dict[str, int]:
    """Return how many connections each pool may hold, for the aliases whose settings say so."""
    sizes = {alias: _stated_size(_fitter.stated(alias)) for alias in pooled_aliases()}
    # psycopg refuses other values when the pool is created.
    return {alias: size for alias, size in sizes.items() if isinstance(size, int) and size > 0}


@contextmanager
def fitted_to(threads: int) -> Iterator[None]:
    """Let the pools serve `threads` more tasks during the block, and restore their settings afterwards."""
    try:
        _fitter.add(threads)
        _turns.fit(_fitter.threads)
        yield
    finally:
        _fitter.add(-threads)
        _turns.fit(_fitter.threads)


def open_on_demand() -> None:
    """Close the pools, and let new ones begin empty. For a process that forks a child for each task."""
    for alias in pooled_aliases():
        options = connections.settings[alias]["OPTIONS"]
        internals.discard_pool(connections[alias], _CLOSING_SECONDS)
        size = _stated_size(stated := options["pool"]) or _DEFAULT_SIZE
        options["pool"] = {**(stated if isinstance(stated, Mapping) else {}), "min_size": 0, "max_size": size}


def get_patiently(thread: int, control: CallControl, connection: Any, params: dict[str, Any]) -> Any:
    """Take a session from the pool for the task in `thread`, once it is that task's turn.

    A pool grows by one session at a time, so the last of many tasks can wait longer than the pool's timeout
    although the server answers. The timeout still ends a wait during which the pool got no further.
    """
    connect = partial(type(connection).get_new_connection, connection, params)
    if (pool := connection.pool) is None:  # the task has changed the settings
        return connect()
    _turns.take(thread, control, connection.alias)
    while True:
        before = _sessions_begun(pool)
        try:
            return connect()
        except psycopg.OperationalError:
            if pool.closed or _sessions_begun(pool) <= before:
                raise


def admit(lease: Lease) -> Outcome | None:
    """Note that this thread is about to call the task of `lease`. Return an outcome if it must not.

    A run that was put off does not start again before a turn has ended, or it would repeat its first steps.
    """
    return _turns.admit(threading.get_ident(), lease)


def end_turn(thread: int) -> None:
    """Let another task use the small pools, after the task in `thread` has returned its sessions."""
    _turns.end(thread)


def _sessions_begun(pool: Any) -> int:
    """Return how many sessions the pool has opened or is opening."""
    stats: dict[str, int] = pool.get_stats()
    return stats.get("connections_num", 0) - stats.get("connections_errors", 0)


class _Fitter:
    """Changes the pools' settings while any worker runs in this process.

    It changes the settings and not only the pools, because Django creates a new pool after an outage.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.threads = 0
        # By alias: its OPTIONS, and what the project has given as their "pool".
        self._originals: dict[str, tuple[dict[str, Any], Any]] = {}

    def stated(self, alias: str) -> Any:
        """Return the project's own "pool" option."""
        with self._lock:
            original = self._originals.get(alias)
            return original[1] if original else connections.settings[alias]["OPTIONS"]["pool"]

    def add(self, threads: int) -> None:
        """Fit the pools to `threads` more tasks, or to fewer if it is negative."""
        with self._lock:
            is_first = self.threads == 0
            self.threads += threads
            if is_first:
                # All are read before one is changed, because aliases may share their OPTIONS.
                by_alias = {alias: connections.settings[alias]["OPTIONS"] for alias in pooled_aliases()}
                self._originals = {alias: (options, options["pool"]) for alias, options in by_alias.items()}
            for alias, (options, stated) in self._originals.items():
                options["pool"] = _fitted(stated, self.threads) if self.threads else stated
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


class _Turns:
    """Lets no more tasks use the pools that are too small than the smallest of them can serve.

    One turn covers all these pools, so tasks that use two of them cannot wait for each other. A free turn
    goes to the tenant that has the fewest, and then to the task that has waited longest.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._sizes: dict[str, int] = {}
        # By thread: the lease of each task, and the tenant of those that have a turn or wait for one.
        self._leases: dict[int, Lease] = {}
        self._users: dict[int, str | None] = {}
        self._waiting: dict[int, str | None] = {}
        # When a turn last began, and the runs that have been put off since one ended.
        self._moved_at = 0.0
        self._put_off: set[UUID] = set()

    def fit(self, threads: int) -> None:
        """Note which pools are too small for `threads` tasks."""
        self._sizes = {alias: size for alias, size in stated_sizes().items() if size < threads}

    def admit(self, thread: int, lease: Lease) -> Outcome | None:
        """Note the lease of the task in `thread`; put its run off again if it has nothing new to expect."""
        if not self._sizes:
            return None
        self._leases[thread] = lease
        return _later(lease) if lease.run_id in self._put_off else None

    def take(self, thread: int, control: CallControl, alias: str) -> None:
        """Wait until the task in `thread` may use the pool of `alias`, or end its attempt."""
        lease = self._leases.get(thread)
        if alias not in (sizes := self._sizes) or thread in self._users or lease is None:
            return
        # Untimed, or one tenant's slow tasks would use up the time limits of other tenants' tasks.
        with control.untimed():
            has_turn = self._wait(thread, lease, min(sizes.values()))
        if not has_turn:
            message = "Run %s is put off: other tasks keep all connections of the pool of %r"
            log.warning("run_put_off", message, lease.run_id, alias, **run_facts(lease))
            raise AttemptEnded(
                Released(lease, started=False, interrupted=True) if _is_manual() else _later(lease)
            )

    def _wait(self, thread: int, lease: Lease, size: int) -> bool:
        patience = _MANUAL_PATIENCE_SECONDS if _is_manual() else _PATIENCE_SECONDS
        with self._changed:
            try:
                self._waiting[thread] = lease.tenant_id
                while len(self._users) >= size or self._next() != thread:
                    if len(self._users) >= size and time.monotonic() - self._moved_at > patience:
                        self._put_off.add(lease.run_id)
                        return False
                    self._changed.wait(_TURN_SECONDS)
                self._users[thread], self._moved_at = lease.tenant_id, time.monotonic()
                return True
            finally:
                self._waiting.pop(thread, None)
                self._changed.notify_all()

    def _next(self) -> int:
        turns = Counter(self._users.values())
        return min(self._waiting, key=lambda thread: turns[self._waiting[thread]])

    def end(self, thread: int) -> None:
        """End the turn of the task in `thread`, if it has one."""
        self._leases.pop(thread, None)
        if thread in self._users or thread in self._waiting:
            with self._changed:
                self._waiting.pop(thread, None)  # an interruption may have left it there
                if thread in self._users:
                    del self._users[thread]
                    self._put_off.clear()
                self._changed.notify_all()


def _later(lease: Lease) -> Outcome:
    return Snoozed(lease, delay=timedelta(seconds=_PATIENCE_SECONDS))


def _is_manual() -> bool:
    return get_settings().lease_recovery == "manual"


_fitter: Final = _Fitter()
_turns: Final = _Turns()


def _stated_size(stated: Any) -> object:
    """Return the maximum size that a "pool" option states. Without `max_size`, psycopg uses `min_size`."""
    if not isinstance(stated, Mapping):
        return None
    return stated.get("min_size") if stated.get("max_size") is None else stated["max_size"]


def _fitted(stated: Any, threads: int) -> dict[str, Any]:
    """Return the "pool" option for `threads` tasks."""
    # All threads may wait at once while the pool grows.
    fitted = {**(stated if isinstance(stated, Mapping) else {}), "max_waiting": 0}
    if _stated_size(stated) is None:
        # One to spare, for the project's own threads.
        fitted["max_size"] = max(threads + 1, _DEFAULT_SIZE)
    return fitted
