"""Decides whether a session may serve the next task, and resets it for that.

A session behind a pooler such as PgBouncer may not. The reset would remove what the pooler has set up, and
in transaction mode it would reach a server session that other clients share. can_be_reset.sql lists others.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

import psycopg
from django.db import connections
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGresult
from psycopg.rows import tuple_row
from psycopg.sql import SQL

from tenantfair.conf import get_settings
from tenantfair.db import internals
from tenantfair.db.deadlines import Deadline
from tenantfair.sql import statement

# Only a new session follows ALTER ROLE or a changed address, and frees the server's caches.
LIFETIME_SECONDS: Final = 60.0
# For how long a search of a database's catalog is trusted. It is too slow to repeat for each session.
CATALOG_SECONDS: Final = 10.0
# A search that takes longer than this is trusted for longer, in proportion.
_QUICK_SEARCH_SECONDS: Final = 0.5
# A session that takes longer for its reset or its check is given up.
_ANSWER_SECONDS: Final = 2.0
# A session that has answered within this time is not asked again before its next task.
_TRUSTED_SECONDS: Final = 0.05
_NEW_SESSION: Final = {"autocommit": True, "read_only": None, "deferrable": None, "row_factory": tuple_row}


class Origin:
    """Where and when a session was opened, and in what state. It is kept on the driver's object."""

    def __init__(self, connection: Any) -> None:
        self.alias: str = connection.alias
        self.target, self.variables = target_of(connection), libpq_variables()
        self.pid, self.opened_at = os.getpid(), time.monotonic()
        self.close_at: float | None = connection.close_at
        self.isolation_level = getattr(connection, "isolation_level", None)
        # Whether the project's settings ask for a session that outlives a task.
        self.is_lasting = connection.settings_dict["CONN_MAX_AGE"] != 0 or is_pooled(connection)
        self.is_resettable = False
        # What the last reset has set.
        self.time_zone: str | None = None
        # The name belongs to the saved state. The value comes last, because the task may be interrupted.
        connection.connection._tenantfair_origin = None
        self.restore_driver = internals.save_driver_state(connection.connection)
        connection.connection._tenantfair_origin = self

    @property
    def is_too_old(self) -> bool:
        """Whether the session has reached its age. Django's pool has a limit of its own."""
        end = self.close_at if self.is_lasting else self.opened_at + LIFETIME_SECONDS
        return end is not None and time.monotonic() >= end


@dataclass(slots=True)
class Target:
    """What is known about the database behind a `target_of()`."""

    is_resettable: bool = True
    reads_custom_settings: bool = True
    next_search_at: float = -math.inf


def origin_of(session: object) -> Origin | None:
    """Return the origin of a session that a task or a pool has opened."""
    return getattr(session, "_tenantfair_origin", None)


def target_of(connection: Any) -> str:
    """Return what `connection` would connect to. Some projects switch tenants by changing `settings_dict`."""
    keys = ("NAME", "USER", "HOST", "PORT", "OPTIONS")
    return repr([connection.alias, *(connection.settings_dict[key] for key in keys)])


def libpq_variables() -> dict[Any, object]:
    """Return the environment variables with which a task can give new sessions another database or role."""
    # Each task that queries scans them twice, and most of that time would go into decoding the names.
    environ: Mapping[Any, object] = os.environb if os.supports_bytes_environ else os.environ
    prefix = b"PG" if os.supports_bytes_environ else "PG"
    return {name: environ.get(name) for name in environ if name[:2] == prefix}


def is_pooled(connection: Any) -> bool:
    """Return whether the sessions of `connection` come from Django's pool."""
    return connection.vendor == "postgresql" and bool(connection.settings_dict["OPTIONS"].get("pool"))


def reset_for_next_task(connection: Any, origin: Origin, targets: dict[str, Target] | None = None) -> bool:
    """Return whether the session of `connection` may serve the next task, and reset it if so.

    One that Django would close is kept only with `targets`, in which the findings about databases are noted.
    """
    session, known = connection.connection, Target()
    if origin.alias not in connections.settings or (origin.is_too_old and not is_pooled(connection)):
        return False
    # A handler that a receiver of `connection_created` has added cannot be told from a task's.
    if internals.has_handlers(session):
        return False
    if not origin.is_lasting:
        if targets is None or _has_own_way_to_connect(type(connection)):
            return False
        known = targets.setdefault(origin.target, known)
    try:
        with Deadline(lambda: session, _ANSWER_SECONDS) as deadline:
            session.rollback()
            if known.is_resettable and not origin.is_resettable:
                known.is_resettable = origin.is_resettable = _can_be_reset(session)
            is_reset = known.is_resettable and _reset(connection, origin)
    except psycopg.Error:
        return False
    if not is_reset or deadline.expired:
        return False
    is_asked_for = origin.is_lasting or "KEEP_CONNECTIONS" not in get_settings().automatic
    # No reset makes a custom setting NULL again.
    return is_asked_for or not _reads_custom_settings(session, known)


def prepare_for_pool(connection: Any) -> None:
    """Make a session what the pool first made it, or else have the pool replace it."""
    if (session := connection.connection) is None:
        return
    origin = origin_of(session)
    with suppress(psycopg.Error):
        if origin and reset_for_next_task(connection, origin):
            connection._configure_connection(session)
            return
    internals.expire_pooled(session)


def resume(session: psycopg.Connection[Any], origin: Origin, time_zone: str | None, idle_for: float) -> bool:
    """Prepare a session for use, `idle_for` seconds after its last answer. Return False if it is lost."""
    try:
        if idle_for < _TRUSTED_SECONDS and time_zone == origin.time_zone and not _has_notice(session):
            return True
        with Deadline(lambda: session, _ANSWER_SECONDS) as deadline:
            _send(session, _reset_command(time_zone))
    except psycopg.Error:
        return False
    return not deadline.expired


def finds_server_full(session: psycopg.Connection[Any]) -> bool:
    """Return whether the server would refuse another session like this one. No answer counts as no."""
    with suppress(psycopg.Error), Deadline(lambda: session, _ANSWER_SECONDS):
        limits = session.execute(statement("connection_limits"), {"workers": None}, prepare=False)
        return any(used >= allowed for _, allowed, used, _ in limits)
    return False


def first_row(session: psycopg.Connection[Any], sql: str, params: Mapping[str, Any]) -> object:
    """Return the first row of a statement, or None if it has none, fails or takes too long."""
    try:
        with Deadline(lambda: session, _ANSWER_SECONDS) as deadline:
            row = session.execute(sql, params, prepare=False).fetchone()
    except psycopg.Error:
        return None
    return None if deadline.expired else row


def _reset(connection: Any, origin: Origin) -> bool:
    """Discard the state of the session and of the driver. Return False if that is not possible."""
    session, level = connection.connection, connection.settings_dict["OPTIONS"].get("isolation_level")
    for name, value in {**_NEW_SESSION, "isolation_level": level}.items():
        if getattr(session, name) != value:
            setattr(session, name, value)
    origin.restore_driver(session)
    if connection._named_cursor_idx and _send(session, statement("named_cursors").encode()).ntuples:
        # An abandoned iterator() closes its cursor when it is collected, in the middle of another task.
        return False
    if internals.has_prepared(session):
        with session.transaction(force_rollback=True):
            pass  # a rollback makes psycopg forget those statements
    origin.time_zone = connection.timezone_name
    _send(session, _reset_command(origin.time_zone))
    for _ in session.notifies(timeout=0):
        pass
    return True


def _has_notice(session: psycopg.Connection[Any]) -> bool:
    """Return whether the server has spoken unasked, as it does some milliseconds before it hangs up."""
    notices: list[object] = []
    session.add_notice_handler(notices.append)
    # These read and parse what has arrived. Unlike a poll of the socket, they keep the GIL.
    session.pgconn.consume_input()
    session.pgconn.get_result()
    session.remove_notice_handler(notices.append)
    return bool(notices)


@lru_cache
def _reset_command(time_zone: str | None) -> bytes:
    return SQL(statement("reset_session")).format(time_zone=time_zone or None).as_bytes(None)


def _has_own_way_to_connect(backend: Any) -> bool:
    """Return whether the backend may choose a tenant's database, or set up what the reset removes."""
    methods = (backend.get_connection_params, backend.get_new_connection)
    return not all(getattr(method, "__module__", "").startswith("django.") for method in methods)


def _can_be_reset(session: psycopg.Connection[Any]) -> bool:
    """Return whether the reset makes the session like a new one. A pooler reports its own process id."""
    reply = _send(session, statement("can_be_reset").encode())
    return (reply.get_value(0, 0), reply.get_value(0, 1)) == (b"%d" % session.pgconn.backend_pid, b"t")


def _reads_custom_settings(session: psycopg.Connection[Any], known: Target) -> bool:
    """Return whether the database's own objects read a custom setting. No answer counts as yes."""
    if (began_at := time.monotonic()) >= known.next_search_at:
        # Set first, so that other threads go by the last answer instead of searching too.
        known.next_search_at = began_at + CATALOG_SECONDS
        answer = None
        with suppress(psycopg.Error), Deadline(lambda: session, _ANSWER_SECONDS):
            answer = _send(session, statement("reads_custom_settings").encode()).get_value(0, 0)
        known.reads_custom_settings = answer != b"f"
        seconds = min(time.monotonic() - began_at, _ANSWER_SECONDS)
        known.next_search_at = began_at + CATALOG_SECONDS * max(seconds / _QUICK_SEARCH_SECONDS, 1)
    return known.reads_custom_settings


def _send(session: psycopg.Connection[Any], command: bytes) -> PGresult:
    """Run a command for a fraction of the CPU time of a cursor."""
    reply = session.pgconn.exec_(command)
    if reply.status == ExecStatus.FATAL_ERROR:
        raise psycopg.OperationalError("the session cannot be used again")
    return reply
