"""Lists the undocumented parts of other packages that this one uses, and wraps some in fallbacks.

No dependency has an upper bound, so a system check and each starting worker look for those in `_used()`.
Others have a complete fallback: those of this module's other functions, Django's `_from_testcase`, and the
interpreter's `_shutdown`, `_register_atexit` and `_run_exitfuncs`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import Context
from functools import partial
from io import StringIO
from pkgutil import resolve_name
from typing import Any, NamedTuple

import psycopg
from asgiref import sync
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.dispatch import Signal
from psycopg.adapt import AdaptersMap

from tenantfair.compat import TaskResult, signals
from tenantfair.db import content_types


class Use(NamedTuple):
    """The `names` that this package uses on the class or module at the dotted path `owner`."""

    owner: str
    names: str
    # For names that only an instance has: makes one, without connecting anywhere.
    instance: Callable[[Any], object] = lambda owner: owner


def _used() -> Iterator[Use]:
    yield Use(
        "django.db.backends.postgresql.base.DatabaseWrapper",
        "_close _configure_connection _cursor _named_cursor_idx allow_thread_sharing atomic_blocks autocommit"
        " close_at closed_in_transaction create_cursor dec_thread_sharing errors_occurred execute_wrappers"
        " get_new_connection in_atomic_block inc_thread_sharing make_cursor make_debug_cursor needs_rollback"
        " queries_log queries_logged run_on_commit validate_no_broken_transaction",
        lambda kind: kind(dict(connections.settings["default"])),
    )
    if content_types.are_per_schema():
        yield Use(content_types.MANAGER, "_cache", lambda kind: kind())
    yield Use("django.db.utils.ConnectionHandler", "create_connection")
    yield Use("django.core.management.base.OutputWrapper", "_out", lambda kind: kind(StringIO()))
    yield Use(
        "django.db.backends.base.schema.BaseDatabaseSchemaEditor",
        "collect_sql",
        lambda kind: kind(connections["default"]),
    )
    yield Use("django.db.models.Field", "get_col")
    yield Use("django.db.models.Model", "_save_table")
    yield Use("django.db.models.QuerySet", "_raw_delete")
    yield Use(
        "django.db.models.sql.Query",
        "combinator distinct has_filters is_sliced order_by where",
        lambda kind: kind(None),
    )
    yield Use("django.db.router", "allow_migrate")
    yield Use("django.dispatch.Signal", "_live_receivers")
    yield Use("django.forms.ModelForm", "_update_errors")
    yield Use("django.utils.autoreload", "DJANGO_AUTORELOAD_ENV ensure_echo_on get_reloader")
    yield Use(f"{TaskResult.__module__}.TaskResult", "_return_value")
    # libpq refuses this address before it opens a socket.
    yield Use(
        "psycopg.Connection", "_adapters lock", lambda kind: kind(psycopg.pq.PGconn.connect(b"invalid"))
    )
    yield Use("argparse.ArgumentParser", "_option_string_actions", lambda kind: kind())
    yield Use("asgiref.sync", "_restore_context")
    yield Use("asgiref.sync.AsyncToSync", "executors")
    yield Use("asgiref.sync.SyncToAsync", "context_to_thread_executor thread_sensitive_context")


def describe_missing(uses: Iterable[Use] | None = None) -> list[str]:
    """Return one sentence for each name of `uses` that is gone; by default, for those of `_used()`."""
    missing = []
    for owner, names, instance in _used() if uses is None else uses:
        try:
            found = instance(resolve_name(owner))
            missing += [f"{owner}.{name}" for name in names.split() if not hasattr(found, name)]
        except Exception:  # a changed library may raise anything
            missing.append(owner)
    return [f"tenantfair uses {path}, which the installed version lacks" for path in missing]


def adopt_locals(context: Context) -> None:
    """Show this thread the `Local`s that another has set in `context`, which must be the current one.

    asgiref has no public way to do that. Without its function, a task only misses what receivers have set.
    """
    getattr(sync, "_restore_context", lambda _: None)(context)


def last_commit_hook(connection: BaseDatabaseWrapper) -> tuple[Any, bool]:
    """Return the latest `on_commit()` callback, and whether it belongs to the current savepoint.

    The callback is None when there is none, when a rollback could drop it and keep the current savepoint's
    work, or when Django does not tell.
    """
    try:
        savepoints, hook = connection.run_on_commit[-1][:2]
        current = set(connection.savepoint_ids)
        return (hook, savepoints == current) if savepoints <= current else (None, False)
    except (AttributeError, LookupError, TypeError, ValueError):
        return None, False


def has_project_receivers(signal: Signal, sender: object) -> bool:
    """Return whether a signal of the task framework has other receivers than its own, which only log."""
    groups: Any = signal._live_receivers(sender)
    return any(getattr(each, "__module__", "") != signals.__name__ for group in groups for each in group)


def discard_pool(connection: Any, wait_seconds: float = 0) -> None:
    """Close the connection pool of `connection`'s alias, if it has one. Django opens another when needed."""
    pools = getattr(connection, "_connection_pools", None)
    if not isinstance(pools, dict):
        connection.close_pool()
    # Removed first: `close_pool()` lets other threads find the closed pool until its workers have ended.
    elif (pool := pools.pop(connection.alias, None)) is not None:
        pool.close(timeout=wait_seconds)


@contextmanager
def limited_pool_wait(connection: Any, seconds: float) -> Iterator[bool]:
    """Let this one connection object wait only `seconds` for its pool. Yield False if that is impossible."""
    if is_possible := isinstance(getattr(connection, "_connection_pools", None), dict):
        connection._connection_pools = {connection.alias: _PoolWithTimeout(connection.pool, seconds)}
    try:
        yield is_possible
    finally:
        vars(connection).pop("_connection_pools", None)


class _PoolWithTimeout:
    def __init__(self, pool: Any, seconds: float) -> None:
        self._pool, self.getconn = pool, partial(pool.getconn, timeout=seconds)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._pool, name)


def has_handlers(session: Any) -> bool:
    """Return whether `session` has callbacks for notices or notifications, or psycopg does not tell."""
    return any(getattr(session, name, True) for name in ("_notice_handlers", "_notify_handlers"))


def has_prepared(session: Any) -> bool:
    """Return whether psycopg has prepared statements in `session`, or does not tell."""
    return bool(getattr(getattr(session, "_prepared", None), "_names", True))


def save_driver_state(session: Any) -> Callable[[Any], None]:
    """Return a function that gives `session` its present adapters, options and attributes again."""
    names = ("cursor_factory", "server_cursor_factory", "prepare_threshold", "prepared_max")
    adapters, options = session.adapters, {name: getattr(session, name) for name in names}
    attributes, nonblocking = set(vars(session)), session.pgconn.nonblocking

    def restore(session: Any) -> None:
        session._adapters = AdaptersMap(adapters)
        for name, value in options.items():
            setattr(session, name, value)
        for name in vars(session).keys() - attributes - options.keys():
            delattr(session, name)
        session.pgconn.untrace()
        session.pgconn.nonblocking = nonblocking

    session._adapters = AdaptersMap(adapters)  # from now on, changes go to a copy
    return restore


def expire_pooled(session: Any) -> None:
    """Make a pool replace `session` when it is returned. For a closed session, the pool logs a warning."""
    if hasattr(session, "_expire_at"):
        session._expire_at = 0.0
    else:
        session.close()
