"""Opens the transactions that write beside workers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from django.db import connections, transaction


@contextmanager
def read_committed(alias: str) -> Iterator[None]:
    """Open an atomic block, at READ COMMITTED unless it is part of the caller's transaction.

    Claims and enqueues keep updating the policy and the tenants' rows. At a stricter level, which may be the
    project's default, a write to those rows would fail with 40001 for as long as workers are busy.
    """
    connection = connections[alias]
    is_outermost = connection.get_autocommit()
    with transaction.atomic(using=alias):
        if is_outermost:
            with connection.cursor() as cursor:
                cursor.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        yield
