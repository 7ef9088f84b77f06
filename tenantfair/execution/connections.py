"""Gives each task database connections in the state of new ones.

Django's connection objects are discarded after each task, with whatever the task or a library has stored on
them. A PostgreSQL session that lives on, under CONN_MAX_AGE, in Django's pool or in `IdleSessions`, is reset
by DISCARD ALL. The next task's connection object takes it over through Django's own `connect()`, which sets
the time zone and the role and sends `connection_created`.

A session behind a pooler such as PgBouncer is closed instead. DISCARD ALL would remove what the pooler has
set up, and in transaction mode it would reach a server session that other clients share. can_be_reset.sql
lists the other sessions that are closed.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary, WeakSet

import psycopg
from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.utils.connection import ConnectionDoesNotExist
from psycopg.conninfo import make_conninfo
from psycopg.pq import ExecStatus, TransactionStatus
from psycopg.pq.abc import PGresult
from psycopg.rows import tuple_row

from tenantfair.db import Database, internals
from tenantfair.db.deadlines import Deadline, shut_down
from tenantfair.exceptions import TransactionLeftOpen
from tenantfair.execution import pools
from tenantfair.execution.control import CallControl
from tenantfair.execution.idle_sessions import Idle, IdleSessions
from tenantfair.sql import statement
from tenantfair.telemetry.logs import EventLog, log_safely

logger = logging.getLogger("tenantfair.worker")
log = EventLog(logger)


_CANCEL_SECONDS: Final = 5
# A session that takes longer for its reset or its check is given up.
_ANSWER_SECONDS: Final = 2.0
_NEW_SESSION: Final = {"autocommit": True, "read_only": None, "deferrable": None, "row_factory": tuple_row}
# What each connection was opened with. Some projects switch tenants by changing `settings_dict`.
_targets: Final[WeakKeyDictionary[BaseDatabaseWrapper, str]] = WeakKeyDictionary()
# The sessions that have passed `_can_be_reset()`.
_resettable: Final[WeakSet[psycopg.Connection[Any]]] = WeakSet()
# The targets at which a session has failed it.
_unresettable: Final[set[str]] = set()
# For each session that a task has opened, what undoes later changes to the driver's object.
_restorers: Final[WeakKeyDictionary[psycopg.Connection[Any], Callable[[Any], None]]] = WeakKeyDictionary()
# By thread, the connections that the running task has opened. It may remove their aliases from the settings.
_opened: Final[dict[int, list[BaseDatabaseWrapper]]] = {}
# By thread, the idle sessions that its task may use.
_offered: Final[dict[int, IdleSessions]] = {}


class TaskConnections:
    """Keeps the persistent sessions of a sequence of tasks, which may run in different threads.

    Those that Django would close after each task go to `shared`, if that is given.
    """

    def __init__(self, shared: IdleSessions | None = None) -> None:
        self._idle: dict[str, Idle] = {}
        self._shared = shared
        self._control: CallControl | None = None
        connection_created.connect(on_connect)

    def before_task(self, control: CallControl) -> None:
        """Prepare this thread's connections to take an idle or a pooled session at their first query."""
        thread = threading.get_ident()
        _opened.setdefault(thread, [])
        self._control = control
        for alias, idle in list(self._idle.items()):
            if _is_obsolete(idle.close_at) or alias not in connections.settings:
                self._idle.pop(alias).close()
        if self._shared:
            _offered[thread] = self._shared
        for alias in (*self._idle, *(self._shared.aliases if self._shared else ())):
            with suppress(ConnectionDoesNotExist, KeyError):  # a task has removed the alias
                connection, settings = connections[alias], connections.settings[alias]
                vars(connection)["get_new_connection"] = partial(self._resume, connection, settings)
        for alias in pools.pooled_aliases():
            connection = connections[alias]
            vars(connection)["get_new_connection"] = partial(pools.get_patiently, thread, control, connection)

    def after_task(self) -> None:
        """Discard this thread's connections. Reset and keep the sessions that may serve another task."""
        thread = threading.get_ident()
        opened = _opened.get(thread, [])
        for connection in dict.fromkeys([*connections.all(initialized_only=True), *opened]):
            with suppress(AttributeError):  # a connection that the task has made itself is not listed there
                del connections[connection.alias]
            self.take_back(connection)
        # Removed last, so that `disconnect_waiting()` can also cut a reset that waits for the server.
        _opened.pop(thread, None)
        _offered.pop(thread, None)
        pools.end_turn(thread)

    def take_back(self, connection: BaseDatabaseWrapper) -> None:
        """Close `connection`, but reset and keep its session if that may serve another task."""
        vars(connection).pop("get_new_connection", None)
        try:
            self._release(connection)
        except Error:
            log_safely(logger, logging.WARNING, "A connection of a task could not be closed", exc_info=True)

    def close(self) -> None:
        """Close the persistent sessions."""
        while self._idle:
            self._idle.popitem()[1].close()

    def _resume(self, connection: Any, settings: dict[str, Any], params: dict[str, Any]) -> Any:
        """Return an idle session in place of a new one, if one is still good."""
        del connection.get_new_connection
        current = connections.settings.get(connection.alias, settings)
        if current is not settings and connection.settings_dict is settings:
            # The task has defined the alias anew, and cannot know that its connection object existed before.
            connection.settings_dict = current
            params = connection.get_connection_params()
        if (idle := self._take(connection)) is not None:
            if not idle.is_inherited and _restore(idle.session, connection.timezone_name):
                connection.close_at, connection.isolation_level = idle.close_at, idle.isolation_level
                return idle.session
            idle.close()
        return connection.get_new_connection(params)

    def _take(self, connection: BaseDatabaseWrapper) -> Idle | None:
        target = _target(connection)
        if (idle := self._idle.pop(connection.alias, None)) is not None:
            if idle.target == target and not _is_obsolete(idle.close_at):
                return idle
            idle.close()
        return self._shared.take(target) if self._shared else None

    def _release(self, connection: Any) -> None:
        if isinstance(connection.connection, psycopg.Connection):
            # In psycopg without its C part, an interruption leaves the query running. The reset then fails.
            cancel_queries([connection.connection])
        if in_transaction(connection):
            log_left_open(connection)
        elif _is_reusable(connection):
            self._keep(connection)
        connection.close()

    def _keep(self, connection: Any) -> None:
        if not _is_obsolete(connection.close_at):
            if idle := _detach(connection):
                if (unused := self._idle.get(connection.alias)) is not None:
                    unused.close()
                self._idle[connection.alias] = idle
        elif self._shared and _can_keep_unasked(connection) and (idle := _detach(connection)):
            if self._control and self._control.is_asked:
                idle.close()  # the cancellation of a query may still be on its way
            elif self._shared.accepts(idle.target, partial(_reads_custom_settings, idle)):
                self._shared.keep(connection.alias, idle, opened_at=connection.close_at)
            else:
                idle.close()


class _State(NamedTuple):
    atomic_blocks: int = 0
    in_transaction: bool = False


class OpenTransactions:
    """Rolls back the transactions that a task leaves open. Create it before the task.

    Transactions that are open at that time are left alone. Only a test's `drain()` has any.
    """

    def __init__(self) -> None:
        self._before = {
            connection.alias: _State(len(connection.atomic_blocks), in_transaction(connection))
            for connection in connections.all(initialized_only=True)
        }

    def end(self, *, has_failed: bool) -> None:
        """Leave usable connections to the hooks. Raises `TransactionLeftOpen` if a success has lost work."""
        aliases = self.roll_back_new()
        close_broken(connections.all(initialized_only=True))
        if aliases and not has_failed:
            raise TransactionLeftOpen(
                f"the task ended with a transaction open on {', '.join(map(repr, aliases))}; its writes"
                " were rolled back. Commit, or leave the atomic block, before the task ends."
            ) from None

    def roll_back_new(self) -> list[str]:
        """Roll back the transactions that the task began, and return the aliases on which work was lost."""
        lost = []
        for connection in connections.all(initialized_only=True):
            before = self._before.get(connection.alias, _State())
            blocks = connection.atomic_blocks[before.atomic_blocks :]
            if not blocks and (before.in_transaction or not in_transaction(connection)):
                continue
            log_left_open(connection)
            try:
                if blocks or not _has_only_read(connection):
                    lost.append(connection.alias)
                for block in reversed(blocks):
                    connection.set_rollback(True)
                    block.__exit__(None, None, None)
                if not before.in_transaction and in_transaction(connection):
                    connection.rollback()
                    connection.set_autocommit(connection.settings_dict["AUTOCOMMIT"])
            except Error:
                connection.close()
        return lost


def close_broken(opened: Iterable[BaseDatabaseWrapper]) -> None:
    """Close the connections whose session is lost, or was interrupted in a query. Django opens new ones."""
    for connection in opened:
        session = connection.connection
        if isinstance(session, psycopg.Connection) and (session.closed or _is_busy(session)):
            cancel_queries([session])
            connection.close()


def log_left_open(connection: BaseDatabaseWrapper) -> None:
    """Warn that a task's open transaction on `connection` is being rolled back."""
    message = "A transaction was left open on %r after a task; it is rolled back"
    log.warning("transaction_left_open", message, connection.alias)


def in_transaction(connection: BaseDatabaseWrapper) -> bool:
    """Return whether a transaction is open: by `atomic()`, with autocommit off, or by a plain BEGIN."""
    session = connection.connection
    if connection.in_atomic_block or session is None:
        return connection.in_atomic_block
    if connection.vendor != "postgresql":
        manual = connection.settings_dict["AUTOCOMMIT"] and not connection.autocommit
        return bool(getattr(session, "in_transaction", manual))
    if _is_busy(session):  # the status does not tell then
        return not session.autocommit
    # A closed session has the status UNKNOWN.
    return session.pgconn.transaction_status not in {TransactionStatus.IDLE, TransactionStatus.UNKNOWN}


def _has_only_read(connection: BaseDatabaseWrapper) -> bool:
    """Return whether this is the transaction that any read begins on an alias with AUTOCOMMIT off."""
    if connection.settings_dict["AUTOCOMMIT"] or connection.vendor != "postgresql":
        return False
    try:
        return bool(Database(connection.alias).value("has_only_read"))
    except Error:
        return False


def busy_sessions(thread: int) -> list[psycopg.Connection[Any]]:
    """Return the PostgreSQL sessions in which the task in `thread` waits for a query."""
    return list(filter(_is_busy, _sessions(thread)))


def cancel_queries(sessions: list[psycopg.Connection[Any]]) -> None:
    """Cancel the queries of `sessions`, from any thread."""
    for session in sessions:
        with suppress(psycopg.Error):  # it has closed, or the server is away
            if not _is_busy(session):
                continue
            # With libpq before 17, psycopg's own way has no timeout and holds the GIL.
            if psycopg.capabilities.has_cancel_safe():
                session.cancel_safe(timeout=_CANCEL_SECONDS)
            elif not _cancel_through_server(session):
                shut_down(session)


def _cancel_through_server(session: psycopg.Connection[Any]) -> bool:
    """Cancel a query from a second session. Return False if there is none, or a pooler is in between."""
    info = session.info
    # The one server that `session` has reached, of several that the settings may name.
    dsn = make_conninfo(info.dsn, host=info.host, hostaddr=info.hostaddr, port=info.port)
    try:
        second = psycopg.connect(
            dsn, autocommit=True, password=info.password, connect_timeout=_CANCEL_SECONDS
        )
        with second, Deadline(lambda: second, _CANCEL_SECONDS):
            pids = {"pid": info.backend_pid, "own_pid": second.info.backend_pid}
            return second.execute(statement("cancel_query"), pids).fetchone() == (True,)
    except psycopg.Error:
        return False


def disconnect(thread: int) -> None:
    """Cut the PostgreSQL sessions of the task in `thread`, so that they roll back and release their locks."""
    for session in _sessions(thread):
        shut_down(session)


def disconnect_waiting(alias: str) -> None:
    """Cut the sessions in which any task waits for an answer from `alias`."""
    for opened in list(_opened.values()):
        for session in [connection.connection for connection in list(opened) if connection.alias == alias]:
            if isinstance(session, psycopg.Connection) and _is_busy(session):
                shut_down(session)


def _sessions(thread: int) -> list[psycopg.Connection[Any]]:
    sessions = [connection.connection for connection in list(_opened.get(thread, ()))]
    return [session for session in sessions if isinstance(session, psycopg.Connection)]


def _is_busy(session: psycopg.Connection[Any]) -> bool:
    return session.pgconn.transaction_status == TransactionStatus.ACTIVE


def on_connect(connection: Any, **_: Any) -> None:
    """Note a new connection. It receives `connection_created` until `leftovers.watching()` ends."""
    _targets[connection] = _target(connection)
    thread, session = threading.get_ident(), connection.connection
    if (opened := _opened.get(thread)) is not None and connection not in opened:
        opened.append(connection)
    if _is_pooled(connection):
        # Here and not after the task, which may itself close its connection, or use one in another thread.
        connection._close = partial(_return_to_pool, connection)
    elif opened and isinstance(session, psycopg.Connection) and session not in _restorers:
        _restorers[session] = internals.save_driver_state(session)
        if shared := _offered.get(thread):
            shared.make_room(_targets[connection])


def _return_to_pool(connection: Any) -> None:
    """Close a pooled connection; its session goes back as the pool first made it, or is replaced."""
    if (session := connection.connection) is not None:
        try:
            if _reset(connection) and _restore(session, connection.timezone_name):
                connection._configure_connection(session)
            else:
                internals.expire_pooled(session)
        except psycopg.Error:
            internals.expire_pooled(session)
    type(connection)._close(connection)


def _detach(connection: Any) -> Idle | None:
    """Reset the session and take it from `connection`. Return None if it must be closed instead."""
    session = connection.connection
    with Deadline(lambda: session, _ANSWER_SECONDS) as deadline:
        is_reset = _reset(connection)
    if not is_reset or deadline.expired:
        return None
    if restore := _restorers.get(session):
        restore(session)
    connection.connection = None
    return Idle(session, _targets[connection], connection.close_at, connection.isolation_level)


def _reset(connection: Any) -> bool:
    """Discard the state of the session, for `_restore()`. Return False if it must be closed instead."""
    session = connection.connection
    try:
        session.rollback()
        if not _can_be_reset(session):
            _unresettable.add(_targets[connection])
            return False
        level = connection.settings_dict["OPTIONS"].get("isolation_level")
        for name, value in {**_NEW_SESSION, "isolation_level": level}.items():
            if getattr(session, name) != value:
                setattr(session, name, value)
        if connection._named_cursor_idx and _has_cursors(session):
            # An abandoned iterator() closes its cursor when it is collected, in the middle of another task.
            return False
        if session.prepare_threshold is not None:
            with session.transaction(force_rollback=True):
                pass  # a rollback makes psycopg forget the statements that it has prepared
        _send(session, b"DISCARD ALL")
        for _ in session.notifies(timeout=0):
            pass
    except psycopg.Error:
        return False
    return True


def _can_be_reset(session: psycopg.Connection[Any]) -> bool:
    """Return whether DISCARD ALL makes the session like a new one. A pooler reports its own process id."""
    if session not in _resettable:
        reply = _send(session, statement("can_be_reset").encode())
        if reply.get_value(0, 0) != b"%d" % session.pgconn.backend_pid or reply.get_value(0, 1) != b"t":
            return False
        _resettable.add(session)
    return True


def _reads_custom_settings(idle: Idle) -> bool:
    """Return whether the database's own objects read a custom setting. No answer counts as yes."""
    with suppress(psycopg.Error), Deadline(lambda: idle.session, _ANSWER_SECONDS):
        return _send(idle.session, statement("reads_custom_settings").encode()).get_value(0, 0) == b"t"
    return True


def _has_cursors(session: psycopg.Connection[Any]) -> bool:
    return session.execute(statement("named_cursors"), prepare=False).rowcount > 0


def _restore(session: psycopg.Connection[Any], time_zone: str | None) -> bool:
    """Prepare a session for use after its reset. Return False if it does not answer."""
    zone = time_zone.encode() if time_zone else None
    try:
        with Deadline(lambda: session, _ANSWER_SECONDS) as deadline:
            _send(session, statement("restore_session").encode(), zone)
    except psycopg.Error:
        return False
    return not deadline.expired


def _send(session: psycopg.Connection[Any], command: bytes, *values: bytes | None) -> PGresult:
    """Run a command for a fraction of the CPU time of a cursor."""
    # The compiled psycopg 3.2 accepts only a list.
    reply = session.pgconn.exec_params(command, list(values)) if values else session.pgconn.exec_(command)
    if reply.status == ExecStatus.FATAL_ERROR:
        raise psycopg.OperationalError("the session cannot be used again")
    return reply


def _is_reusable(connection: BaseDatabaseWrapper) -> bool:
    """Return whether the session may serve another task. Only PostgreSQL's can be reset."""
    return (
        connection.connection is not None
        and connection.vendor == "postgresql"
        and connection.alias in connections.settings
        and connection in _targets
    )


def _can_keep_unasked(connection: Any) -> bool:
    """Return whether a project that expects a new session for each task can be given this one again."""
    backend = type(connection)
    return (
        connection.settings_dict["CONN_MAX_AGE"] == 0
        and not _is_pooled(connection)
        and _targets[connection] not in _unresettable
        # Another backend may choose a tenant's database here, or set up what the reset removes.
        and all(
            getattr(method, "__module__", "").startswith("django.")
            for method in (backend.get_connection_params, backend.get_new_connection)
        )
        and not internals.has_handlers(connection.connection)
    )


def _is_pooled(connection: BaseDatabaseWrapper) -> bool:
    return connection.vendor == "postgresql" and bool(connection.settings_dict["OPTIONS"].get("pool"))


def _is_obsolete(close_at: float | None) -> bool:
    return close_at is not None and time.monotonic() >= close_at


def _target(connection: BaseDatabaseWrapper) -> str:
    keys = ("NAME", "USER", "HOST", "PORT", "OPTIONS")
    return repr([connection.alias, *(connection.settings_dict[key] for key in keys)])
