"""Reads from a database that may be down or silent, within a time limit."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

from django.db import Error, OperationalError, connections, transaction

from tenantfair.db import dedicated
from tenantfair.db.deadlines import Deadline
from tenantfair.sql import statement


@contextmanager
def reading_within(seconds: float, alias: str) -> Iterator[None]:
    """Limit the time for connecting, and the time of the block, whose transaction is rolled back.

    Raises `OperationalError` when the time is over.
    """
    with ExitStack() as stack:
        connection = connections[alias]
        if connection.connection is None:
            options = connection.settings_dict["OPTIONS"] | {"connect_timeout": math.ceil(seconds)}
            connection = stack.enter_context(closing(dedicated.create(alias, options)))
            stack.enter_context(dedicated.installed(connection))
        deadline = stack.enter_context(Deadline(lambda: connection.connection, seconds))
        try:
            with transaction.atomic(using=alias):
                with connection.cursor() as cursor:
                    # Without it, the statement of every abandoned probe would keep waiting for its lock.
                    cursor.execute(statement("bound_statements"), {"milliseconds": math.ceil(seconds * 1000)})
                yield
                transaction.set_rollback(True, using=alias)
        except Error as error:
            if deadline.expired:
                raise OperationalError(f"no answer within {seconds:g} s") from error
            raise
