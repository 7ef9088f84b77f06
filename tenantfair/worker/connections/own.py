"""The worker's own connections: dedicated, READ COMMITTED, named after the worker.

Each service thread installs one under the project's alias, for that thread alone. Tasks use the project's
connections unchanged. Session settings are passed as connection parameters and never by SET, which behind a
pooler would affect other clients.

If the server accepts those parameters and no pooler is in between, statements are prepared. They are planned
once per session, as index lookups only, so a plan made for a small table still fits a large one.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any, Final

from django.db import Error, OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import IsolationLevel

from tenantfair import metrics
from tenantfair.conf import get_settings
from tenantfair.db import Database, dedicated, prepared, sqlstates
from tenantfair.db.deadlines import STALL_SECONDS, Deadline, Patience
from tenantfair.telemetry.logs import naming_database
from tenantfair.worker.config import worker_log
from tenantfair.worker.connections.shared import SharedConnection

# An exchange may take one heartbeat, within these bounds.
_SHORTEST_DEADLINE: Final = 3.0
_LONGEST_DEADLINE: Final = 60.0
_CONNECT_SECONDS: Final = 10
# A dead peer or a lost network is noticed within about a minute. A project's own values take precedence.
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
    # No other timeout ends a statement that holds locks while it sends rows to a lost worker.
    " -c tcp_user_timeout=30s"
    # A prepared statement is planned once, with indexes, whatever the statistics say at that moment.
    " -c plan_cache_mode=force_generic_plan"
    " -c enable_seqscan=off -c enable_bitmapscan=off -c enable_hashjoin=off -c enable_mergejoin=off"
    " -c jit=off"
)
# psycopg's default. It applies to statements that do not ask to be prepared at their first use.
_PREPARE_THRESHOLD: Final = 5


def _project_options(alias: str) -> Mapping[str, Any]:
    """Return the OPTIONS of `alias` from the settings, even if the worker's connection is installed."""
    options: Mapping[str, Any] = connections.settings[alias]["OPTIONS"]
    return options


@contextmanager
def _installed(connection: BaseDatabaseWrapper) -> Iterator[BaseDatabaseWrapper]:
    with dedicated.installed(connection), closing(connection):
        yield connection


class WorkerConnections:
    """Opens the worker's connections to `alias` and, for listening and forwarding, to other aliases."""

    def __init__(self, alias: str, worker_id: str, *, is_one_of_several: bool = False) -> None:
        self.alias = alias
        self.database = Database(alias)
        self.log = worker_log(worker_id)
        self._is_one_of_several = is_one_of_several
        self._worker_id = worker_id
        self._with_server_options = True
        self._prepares = False
        # What libpq takes for `options` from a service file; None until a connection has shown it.
        self._service_options: str | None = None
        self._deadlines: set[Deadline] = set()
        self.patience = Patience()
        heartbeat = get_settings().heartbeat_seconds
        self.deadline_seconds = min(max(heartbeat, _SHORTEST_DEADLINE), _LONGEST_DEADLINE)
        # The search path and role of a session that Django has set up, for sessions made without it.
        self.session_settings: dict[str, str] = {}
        # When an attempt to connect last timed out, if the worker has other databases to serve.
        self.silent_at = 0.0

    def probe(self) -> None:
        """Find out whether the server accepts our session options, and whether a pooler is in between.

        Raises `OperationalError` if no connection can be made, with or without the options.
        """
        if self._given_options(_project_options(self.alias)) is None:
            with self.own() as connection, self.deadline("start"):
                self._service_options = dedicated.open_session(connection).info.options
        try:
            self._read_session()
        except OperationalError as error:
            if sqlstates.is_disconnect(error):
                raise
            self._with_server_options = False
            try:
                self._read_session()
            except OperationalError:
                self._with_server_options = True
                raise error from None
            message = "The server refuses session options at connect; a pooler is in between"
            self.log.info("options_refused", message)

    def _read_session(self) -> None:
        with self.own() as connection, self.deadline("start"):
            pid, search_path, role = self.database.one("session_facts")
            # A pooler reports a backend pid of its own.
            self._prepares = pid == connection.connection.info.backend_pid
        self.patience.is_needed = not self._prepares
        self.session_settings = {"search_path": search_path} | ({"role": role} if role else {})

    def own(
        self, alias: str | None = None, *, server_options: str = ""
    ) -> AbstractContextManager[BaseDatabaseWrapper]:
        """Install a new connection as this thread's `connections[alias]`, and close it after the block.

        `server_options` are added to ours, if the server accepts those.
        """
        return _installed(self._wrapper(alias or self.alias, server_options))

    def shared(self) -> SharedConnection:
        return SharedConnection(lambda: self._wrapper(self.alias), self.deadline_seconds, self.patience)

    def for_project(self, alias: str) -> AbstractContextManager[BaseDatabaseWrapper]:
        """Do what `own()` does, without the server options that suit only our own statements."""
        return _installed(dedicated.create(alias, self._options(_project_options(alias), "", is_own=False)))

    @contextmanager
    def deadline(
        self,
        name: str,
        *,
        factor: float = 1.0,
        connection: BaseDatabaseWrapper | None = None,
        affects_health: bool = True,
    ) -> Iterator[None]:
        """Break the connection if the block takes longer than `factor` times `deadline_seconds`.

        The connection is this thread's unless given. `name` is its user, for the log.
        """
        watched = connection or self.database.connection
        seconds = factor * self.deadline_seconds

        def on_stall() -> None:
            metrics.increment("tenantfair_worker_events_total", event="stall")
            message = "The database has not answered the %s for %g s"
            with self._naming_database():
                self.log.warning("database_stalled", message, name, STALL_SECONDS)

        def on_expiry() -> None:
            message = "The connection of the %s has not answered for %g s; it is replaced"
            with self._naming_database():
                self.log.warning("connection_deaf", message, name, seconds)

        deadline = Deadline(
            lambda: watched.connection,
            seconds,
            on_stall=on_stall,
            on_expiry=on_expiry,
            patience=self.patience,
        )
        if affects_health:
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
        """Stop preparing if `error` shows that sessions lose prepared statements; return whether it does.

        This thread's connection is then closed, and the caller can repeat the statement.
        """
        mine = self.database.connection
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
        project = _project_options(alias)
        wrapper = dedicated.create(alias, self._options(project, server_options, is_own=alias == self.alias))
        prepared.note_dedicated(wrapper)
        return wrapper

    def _options(self, project: Mapping[str, Any], server_options: str, *, is_own: bool) -> dict[str, Any]:
        connect_timeout = min(_CONNECT_SECONDS, int(self.deadline_seconds))
        options = {"connect_timeout": connect_timeout, **_LIVENESS, **project}
        options["isolation_level"] = IsolationLevel.READ_COMMITTED
        options["application_name"] = self._worker_id
        given = self._given_options(project)
        # Another alias is only listened on, and may have a service of its own.
        if is_own and self._with_server_options and given is not None:
            # The server gives up on a lock before the client does, or abandoned statements would queue up.
            lock_timeout = f"-c lock_timeout={round(1000 * self.deadline_seconds / 3)}"
            options["options"] = f"{lock_timeout} {given} {_SERVER_OPTIONS} {server_options}".strip()
            if self._prepares:
                options.setdefault("prepare_threshold", _PREPARE_THRESHOLD)
        return options

    def _given_options(self, project: Mapping[str, Any]) -> str | None:
        """Return the `options` that libpq would use, which ours would replace; None while unknown."""
        if "options" not in project and ("service" in project or os.environ.get("PGSERVICE")):
            return self._service_options
        given: str = project.get("options", os.environ.get("PGOPTIONS", ""))
        return given

    def _naming_database(self) -> AbstractContextManager[None]:
        # The thread that watches the deadlines serves all databases.
        return naming_database(self.alias, in_message=self._is_one_of_several)
