"""The SQLSTATE codes that the package acts on, and what an error says about the database."""

from __future__ import annotations

from collections.abc import Iterator
from traceback import walk_tb
from typing import Final

import django.db
import psycopg

UNIQUE_VIOLATION: Final = "23505"
READ_ONLY: Final = "25006"
SERIALIZATION_FAILURE: Final = "40001"
DEADLOCK_DETECTED: Final = "40P01"
INSUFFICIENT_PRIVILEGE: Final = "42501"
UNDEFINED_COLUMN: Final = "42703"
DISK_FULL: Final = "53100"
TOO_MANY_CONNECTIONS: Final = "53300"
LOCK_NOT_AVAILABLE: Final = "55P03"

# A function or a table was replaced, altered or dropped.
SCHEMA_CHANGED: Final = frozenset(
    {"0A000", "2D000", "3F000", "42703", "42804", "42809", "42883", "42P01"},
)
# A prepared statement is missing or exists already: a pooler shares the session.
STATEMENT_LOST: Final = frozenset({"26000", "42P05"})
# Classes that say nothing about the rows written: the connection, the transaction's state, conflicts,
# resources, operators and the system; then missing objects, which every row would meet alike.
NOT_ABOUT_A_ROW: Final = (
    *("08", "25", "28", "3D", "40", "53", "57", "58", "72", "F0", "XX"),
    *("0A", "26", "3F", "42"),
)

# Connection exceptions, shutdown and crash.
_DISCONNECTED: Final = ("08", "57P01", "57P02")
# Read-only, insufficient resources, starting up, I/O errors.
_CANNOT_WRITE: Final = (READ_ONLY, "53", "57P03", "58")
# libpq gives no SQLSTATE for a failure to connect.
_REFUSALS: Final = (
    "too many clients already",
    "remaining connection slots are reserved",
    "too many connections for",
    # PgBouncer
    "no more connections allowed",
    "client connections exceeded",
    # Supavisor, the pooler of Supabase: since March 2026, and before
    "(EMAXCONN",
    "Max client connections reached",
    "MaxClientsInSessionMode",
)


def sqlstate(error: BaseException) -> str | None:
    """Return the SQLSTATE of an error of Django's or of the driver's; None when the server sent none."""
    return getattr(_unwrapped(error), "sqlstate", None)


def constraint(error: BaseException) -> str | None:
    """Return the name of the constraint or unique index that `error` is about, if any."""
    return getattr(getattr(_unwrapped(error), "diag", None), "constraint_name", None)


def is_disconnect(error: BaseException) -> bool:
    """Return whether `error` reports the loss of a connection that had been open."""
    if (state := sqlstate(error)) is not None:
        return state.startswith(_DISCONNECTED)
    cause = _unwrapped(error)
    return type(cause) is psycopg.OperationalError and not _is_failure_to_connect(cause)


def _is_failure_to_connect(error: psycopg.Error) -> bool:
    """Return whether the driver's `connect()` raised it. Without an address it has no `pgconn` to show."""
    return error.pgconn is not None or any(
        frame.f_code.co_name == "connect" and frame.f_globals.get("__package__") == "psycopg"
        for frame, _ in walk_tb(error.__traceback__)
    )


def is_unavailable(error: BaseException) -> bool:
    """Return whether `error` is one that a database gives when it is unreachable or cannot take writes."""
    if (state := sqlstate(error)) is not None:
        return state.startswith(_DISCONNECTED + _CANNOT_WRITE)
    return isinstance(_unwrapped(error), psycopg.OperationalError)


def is_refusal(error: BaseException) -> bool:
    """Return whether `error` or one of its causes says that no connection was left."""
    return any(
        each.sqlstate == TOO_MANY_CONNECTIONS
        if each.sqlstate
        else any(text in str(each) for text in _REFUSALS)
        for each in driver_errors(error)
    )


def is_denied(error: BaseException) -> bool:
    return sqlstate(error) == INSUFFICIENT_PRIVILEGE


def driver_errors(error: BaseException) -> Iterator[psycopg.Error]:
    """Yield the driver's errors among `error`, its causes and contexts, and the members of its groups."""
    pending, seen = [error], set()
    while pending:
        current = pending.pop()
        if id(current) in seen:
            continue
        seen.add(id(current))
        if isinstance(current, psycopg.Error):
            yield current
        if isinstance(current, BaseExceptionGroup):
            pending += current.exceptions
        pending += [link for link in (current.__context__, current.__cause__) if link is not None]


def _unwrapped(error: BaseException) -> BaseException | None:
    return error.__cause__ if isinstance(error, django.db.Error) else error
