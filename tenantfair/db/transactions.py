"""Opens transactions at a chosen isolation level, whatever the project's default is."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from django.db import connections, transaction


def read_committed(alias: str) -> AbstractContextManager[None]:
    """Open an atomic block, at READ COMMITTED unless it is part of the caller's transaction.

    Claims and enqueues keep updating the policy and the tenants' rows. At a stricter level, which may be the
    project's default, a write to those rows would fail with 40001 for as long as workers are busy.
    """
    return _atomic(alias, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED")


def one_snapshot(alias: str) -> AbstractContextManager[None]:
    """Open an atomic block whose reads agree with each other, unless the caller has a transaction open."""
    return _atomic(alias, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")


@contextmanager
def _atomic(alias: str, set_level: str) -> Iterator[None]:
    connection = connections[alias]
    is_outermost = connection.get_autocommit()
    with transaction.atomic(using=alias):
        if is_outermost:
            with connection.cursor() as cursor:
                cursor.execute(set_level)
        yield
