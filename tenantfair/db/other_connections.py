"""Queries for a caller that cannot use its own connections: it is in an event loop, or in a transaction.

It never waits for a full pool, whose connections may be held by the caller itself, or by requests that need
the event loop which the caller blocks. It connects outside the pool instead. Because the caller waits, that
takes one connection of an alias for each calling thread, however many requests the thread serves.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any, Final, TypeVar

import psycopg
from django.db import connections

from tenantfair.db import internals
from tenantfair.db.tenant_schemas import with_current_schema
from tenantfair.db.wrapper import Wrapper
from tenantfair.utils.own_connections import close_own_connections

T = TypeVar("T")

# About as long as it takes to connect.
_POOL_SECONDS: Final = 0.01


def on_other_connections(function: Callable[[], T]) -> T:
    """Return `function()` from another thread, whose connections are closed afterwards."""
    with ThreadPoolExecutor(1) as thread:
        try:
            return thread.submit(copy_context().run, _call, with_current_schema(function)).result()
        finally:
            thread.submit(close_own_connections)


def pooled_aliases() -> list[str]:
    """Return the PostgreSQL aliases that have a pool."""
    # A copy, because a task in another thread may add an alias.
    return [
        alias
        for alias, database in list(connections.settings.items())
        if database.get("OPTIONS", {}).get("pool") and connections[alias].vendor == "postgresql"
    ]


def _call(function: Callable[[], T]) -> T:
    for alias in pooled_aliases():
        Wrapper.of(connections[alias]).open_session = partial(_open_session, connections[alias])
    return function()


def _open_session(connection: Any, connect: Callable[..., Any], params: dict[str, Any]) -> Any:
    """Return a session of the pool if one is free, and otherwise a new one."""
    # A request that gives up stays in the pool's line for a while, and counts towards `max_waiting`.
    is_worth_asking = connection.pool and not connection.pool.get_stats().get("requests_waiting")
    if is_worth_asking:
        with (
            suppress(psycopg.OperationalError),
            internals.limited_pool_wait(connection, _POOL_SECONDS) as is_set,
        ):
            if is_set:
                return connect(params)
    # A copy, because all threads share the settings.
    options = {name: value for name, value in connection.settings_dict["OPTIONS"].items() if name != "pool"}
    connection.settings_dict = connection.settings_dict | {"OPTIONS": options}
    return connect(params)
