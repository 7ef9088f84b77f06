"""Lists the undocumented parts of other packages that this one uses, and wraps some in fallbacks.

These have no fallback. A test looks for each, so that a release which removes one is noticed:

    connection      _close _configure_connection _cursor _named_cursor_idx allow_thread_sharing atomic_blocks
    connection      autocommit close_at closed_in_transaction create_cursor dec_thread_sharing
    connection      execute_wrappers get_new_connection in_atomic_block inc_thread_sharing isolation_level
    connection      make_cursor make_debug_cursor needs_rollback queries_log queries_logged
    connection      validate_no_broken_transaction
    session         _adapters lock
    schema_editor   collect_sql
    router          allow_migrate
    QuerySet        _raw_delete
    Query           combinator distinct has_filters is_sliced order_by where
    where           WhereNode
    deletion        Collector
    Model           _save_table
    ModelForm       _update_errors
    OutputWrapper   _out
    TaskResult      _return_value
    autoreload      DJANGO_AUTORELOAD_ENV ensure_echo_on get_reloader
    ArgumentParser  _option_string_actions
    Signal          _live_receivers
    asgiref         _restore_context
    AsyncToSync     executors
    SyncToAsync     context_to_thread_executor thread_sensitive_context

These have one: what this module uses, Django's `_from_testcase`, and the interpreter's `_shutdown`,
`_register_atexit` and `_run_exitfuncs`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.adapt import AdaptersMap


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


def discard_pool(connection: Any, wait_seconds: float = 0) -> None:
    """Close the connection pool of `connection`'s alias, if it has one. Django opens another when needed."""
    pools = getattr(connection, "_connection_pools", None)
    if not isinstance(pools, dict):
        connection.close_pool()
    # Removed first: `close_pool()` lets other threads find the closed pool until its workers have ended.
    elif (pool := pools.pop(connection.alias, None)) is not None:
        pool.close(timeout=wait_seconds)


def has_handlers(session: Any) -> bool:
    """Return whether `session` has callbacks for notices or notifications, or psycopg does not tell."""
    return any(getattr(session, name, True) for name in ("_notice_handlers", "_notify_handlers"))


def save_driver_state(session: Any) -> Callable[[Any], None]:
    """Return a function that gives `session` its present adapters and kind of cursors again."""
    adapters, factory, threshold = session.adapters, session.cursor_factory, session.prepare_threshold

    def restore(session: Any) -> None:
        session._adapters = AdaptersMap(adapters)
        session.cursor_factory, session.prepare_threshold = factory, threshold

    restore(session)  # from now on, changes go to a copy
    return restore


def expire_pooled(session: Any) -> None:
    """Make a pool replace `session` when it is returned. For a closed session, the pool logs a warning."""
    if hasattr(session, "_expire_at"):
        session._expire_at = 0.0
    else:
        session.close()
