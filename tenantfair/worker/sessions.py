"""The worker's own connections: dedicated, READ COMMITTED, named after the worker.

Each service thread has one, installed under the project's alias for that thread alone. Tasks use the
project's connections unchanged. Session settings are passed as connection parameters and never by SET, which
behind a pooler would affect other clients.

If the server accepts those parameters and no pooler is in between, statements are prepared. They are planned
once per session, as index lookups only, so a plan made for a small table still fits a large one.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from django.db import Error, OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import IsolationLevel

from tenantfair import metrics
from tenantfair.conf import get_settings
from tenantfair.db import dedicated, prepared, sqlstates
from tenantfair.db.deadlines import STALL_SECONDS, Deadline
from tenantfair.sql import load
from tenantfair.telemetry.logs import log_safely, naming_database

logger = logging.getLogger("tenantfair.worker")

# An exchange may take one heartbeat, within these bounds.
_SHORTEST_DEADLINE: Final = 3.0
_LONGEST_DEADLINE: Final = 60.0
_CONNECT_SECONDS: Final = 10
# A dead peer or a lost network is noticed within about a minute. Hosts that set these keep their own.
_LIVENESS: Final = {
    "keepalives": 1,
    "keepalives_idle": 20,
    "keepalives_interval": 10,
    "keepalives_count": 3,
    "tcp_user_timeout": 50_000,
}
# Claims refuse any other isolation level, and a role may have another by default.
_SERVER_OPTIONS: Final = (
    r"-c default_transaction_isolation=read\ committed"
    " -c idle_in_transaction_session_timeout=30s"
    # What is prepared is planned once, whatever the statistics say then.
    " -c plan_cache_mode=force_generic_plan"
    " -c enable_seqscan=off -c enable_bitmapscan=off -c enable_hashjoin=off -c enable_mergejoin=off"
    " -c jit=off"
)
# As psycopg has it: for what is not asked to be prepared at its first use.
_PREPARE_THRESHOLD: Final = 5


def _host_options(alias: str) -> Mapping[str, Any]:
    """Return the OPTIONS of `alias` from the settings, also where a connection of the worker is installed."""
    options: Mapping[str, Any] = connections.settings[alias]["OPTIONS"]
    return options


class WorkerConnections:
    """Opens the worker's connections to `alias` and, for listening, to others."""

    def __init__(self, alias: str, worker_id: str, *, is_one_of_several: bool = False) -> None:
        self.alias = alias
        self._is_one_of_several = is_one_of_several
        self._worker_id = worker_id
        self._with_server_options = True
        self._prepares = False
        # What libpq takes for `options` from a service file; None until a connection has shown it.
        self._service_options: str | None = None
        self._deadlines: set[Deadline] = set()
        heartbeat = get_settings().heartbeat_seconds
        self.deadline_seconds = min(max(heartbeat, _SHORTEST_DEADLINE), _LONGEST_DEADLINE)
        # The search path and role of a session that Django has set up, for sessions made without it.
        self.session_settings: dict[str, str] = {}

    def probe(self) -> None:
        """Find out whether the server takes our options at the start of a session, as poolers may not.

        Also whether it is the server itself that answers. Raises `OperationalError` when there is no
        connection either way.
        """
        if self._given_options(_host_options(self.alias)) is None:
            with self.own() as connection, self.deadline("start"):
                self._service_options = dedicated.open_session(connection).info.options
        try:
            self._try()
        except OperationalError as error:
            if sqlstates.is_disconnect(error):
                raise
            self._with_server_options = False
            try:
                self._try()
            except OperationalError:
                self._with_server_options = True
                raise error from None
            log_safely(
                logger,
                logging.INFO,
                "The server refuses session options at connect; a pooler is in between",
                extra={"event": "options_refused", "worker_id": self._worker_id},
            )

    def _try(self) -> None:
        with self.own() as connection, self.deadline("start"), connection.cursor() as cursor:
            cursor.execute(load("session_facts"))
            pid, search_path, role = cursor.fetchone()
            # A pooler reports a backend pid of its own.
            self._prepares = pid == connection.connection.info.backend_pid
        self.session_settings = {"search_path": search_path} | ({"role": role} if role else {})

    @contextmanager
    def own(self, alias: str | None = None, *, server_options: str = "") -> Iterator[BaseDatabaseWrapper]:
        """Let `connections[alias]` be the worker's own in this thread; closed at the end.

        `server_options` are asked for besides, where the server takes ours.
        """
        mine = self._wrapper(alias or self.alias, server_options)
        with dedicated.installed(mine):
            try:
                yield mine
            finally:
                mine.close()

    @contextmanager
    def deadline(
        self, name: str, *, factor: float = 1.0, connection: BaseDatabaseWrapper | None = None
    ) -> Iterator[None]:
        """Break the connection if the block takes longer than `factor` times `deadline_seconds`.

        The connection is this thread's unless given. `name` says in the log whose it is.
        """
        watched = connection or connections[self.alias]
        seconds = factor * self.deadline_seconds

        def on_stall() -> None:
            metrics.increment("tenantfair_worker_events_total", event="stall")
            message = "The database has not answered the %s for %g s"
            self._warn("database_stalled", message, name, STALL_SECONDS)

        def on_expiry() -> None:
            message = "The connection of the %s has not answered for %g s; it is replaced"
            self._warn("connection_deaf", message, name, seconds)

        deadline = Deadline(lambda: watched.connection, seconds, on_stall=on_stall, on_expiry=on_expiry)
        # The worker is complete without its listener.
        if name != "listener":
            self._deadlines.add(deadline)
        try:
            with deadline:
                yield
        finally:
            self._deadlines.discard(deadline)
            if deadline.expired:
                # The answer may have come at the last moment, but the socket is shut down all the same.
                watched.close()

    @property
    def is_stalled(self) -> bool:
        """Whether a thread has been waiting for the database for more than a second."""
        return any(deadline.stalled for deadline in self._deadlines.copy())

    def unprepare(self, error: Error) -> bool:
        """Return whether `error` shows that sessions do not keep what was prepared; then prepare no more.

        This thread's connection is closed in that case: what failed can be tried again.
        """
        mine = connections[self.alias]
        options = mine.settings_dict["OPTIONS"]
        if sqlstates.sqlstate(error) not in sqlstates.STATEMENT_LOST:
            return False
        if options.get("prepare_threshold") is None:
            return False
        self._prepares = False
        options["prepare_threshold"] = None
        mine.close()
        return True

    def params(self, alias: str) -> dict[str, Any]:
        """Return what `psycopg.connect` needs for a session of the worker's on `alias`."""
        return dict(self._wrapper(alias).get_connection_params())

    def _wrapper(self, alias: str, server_options: str = "") -> BaseDatabaseWrapper:
        host = _host_options(alias)
        wrapper = dedicated.create(alias, self._options(host, server_options, is_own=alias == self.alias))
        prepared.read_early(wrapper)
        return wrapper

    def _options(self, host: Mapping[str, Any], server_options: str, *, is_own: bool) -> dict[str, Any]:
        connect_timeout = min(_CONNECT_SECONDS, int(self.deadline_seconds))
        options = {"connect_timeout": connect_timeout, **_LIVENESS, **host}
        options["isolation_level"] = IsolationLevel.READ_COMMITTED
        options["application_name"] = self._worker_id
        given = self._given_options(host)
        # Another alias is only listened on, and may have a service of its own.
        if is_own and self._with_server_options and given is not None:
            # The server gives up on a lock before the client does, or abandoned statements would queue up.
            lock_timeout = f"-c lock_timeout={round(1000 * self.deadline_seconds / 3)}"
            options["options"] = f"{lock_timeout} {given} {_SERVER_OPTIONS} {server_options}".strip()
            if self._prepares:
                options.setdefault("prepare_threshold", _PREPARE_THRESHOLD)
        return options

    def _given_options(self, host: Mapping[str, Any]) -> str | None:
        """Return the `options` that libpq would use, which ours would replace; None while unknown."""
        if "options" not in host and ("service" in host or os.environ.get("PGSERVICE")):
            return self._service_options
        given: str = host.get("options", os.environ.get("PGOPTIONS", ""))
        return given

    def _warn(self, event: str, message: str, *arguments: object) -> None:
        extra = {"event": event, "worker_id": self._worker_id}
        # The thread that watches the deadlines serves all databases.
        with naming_database(self.alias, in_message=self._is_one_of_several):
            log_safely(logger, logging.WARNING, message, *arguments, extra=extra)
