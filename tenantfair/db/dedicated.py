"""Connections for the package's own threads: configured like the project's, but never pooled or shared.

They are Django connections, so the project's backend, `assume_role` and receivers of `connection_created`
apply.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from typing import Any

from django.db import Error, OperationalError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.utils import load_backend

from tenantfair.db.database import Database
from tenantfair.db.deadlines import Deadline


def create(alias: str, options: Mapping[str, Any]) -> BaseDatabaseWrapper:
    """Return an unopened connection to `alias` in autocommit, with `options` as its OPTIONS."""
    settings = connections[alias].settings_dict | {
        "OPTIONS": {name: value for name, value in options.items() if name != "pool"},
        "AUTOCOMMIT": True,
        "CONN_MAX_AGE": None,
        "CONN_HEALTH_CHECKS": False,
    }
    connection: BaseDatabaseWrapper = load_backend(settings["ENGINE"]).DatabaseWrapper(settings, alias)
    # With DEBUG, Django logs queries until a request ends, and no request ends here.
    connection.queries_log = deque(maxlen=0)
    return connection


@contextmanager
def installed(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Make `connection` this thread's connection for its alias during the block."""
    previous = connections[connection.alias]
    connections[connection.alias] = connection
    try:
        yield
    finally:
        connections[connection.alias] = previous


def open_session(connection: BaseDatabaseWrapper) -> Any:
    """Connect, and return the driver's connection as the project's backend and receivers have set it up."""
    # Some backends set the search path only when they make a cursor.
    with installed(connection), connection.cursor():
        return connection.connection


@contextmanager
def reading_within(seconds: float, alias: str, *, commit: bool = False) -> Iterator[None]:
    """Read from a database that may be down or silent, in a transaction that is rolled back by default.

    Connecting and the block may each take `seconds`. After that, `OperationalError` is raised.
    """
    with ExitStack() as stack:
        connection = connections[alias]
        if connection.connection is None:
            options = connection.settings_dict["OPTIONS"] | {"connect_timeout": math.ceil(seconds)}
            connection = stack.enter_context(closing(create(alias, options)))
            stack.enter_context(installed(connection))
        deadline = stack.enter_context(Deadline(lambda: connection.connection, seconds))
        try:
            # At a stricter level, a commit could fail because of other transactions.
            with Database(alias).read_committed() if commit else transaction.atomic(using=alias):
                # Without it, the statement of every abandoned read would keep waiting for its lock.
                Database(alias).execute("bound_statements", {"milliseconds": math.ceil(seconds * 1000)})
                yield
                if not commit:
                    transaction.set_rollback(True, using=alias)
        except Error as error:
            if deadline.expired:
                raise OperationalError(f"no answer within {seconds:g} s") from error
            raise
