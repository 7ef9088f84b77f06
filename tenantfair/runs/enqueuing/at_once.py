"""Writes the runs of tasks with `send_at_once` outside the caller's transaction."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from django.db import transaction

from tenantfair.db import Database
from tenantfair.db.other_connections import on_other_connections

T = TypeVar("T")


def would_join(databases: Iterable[Database]) -> bool:
    """Return whether a write would join a transaction that the run has to outlast.

    A run stays inside a `TestCase`, or the later tests would find it.
    """
    return any(each.in_transaction and not each.is_under_test_case for each in databases)


def write(database: Database, insert: Callable[[], T]) -> T:
    """Return `insert()`, which is committed whatever becomes of the caller's transaction."""

    def commit() -> T:
        with own_transaction(database):
            return insert()

    return apart([database.alias], commit) if would_join([database]) else insert()


def apart(aliases: Iterable[str], commit: Callable[[], T]) -> T:
    """Return `commit()` from other connections, on which an atomic block commits even without AUTOCOMMIT."""

    def call() -> T:
        for alias in aliases:
            transaction.set_autocommit(True, using=alias)
        return commit()

    return on_other_connections(call)


@contextmanager
def own_transaction(database: Database) -> Iterator[None]:
    """Open an atomic block with bounded waits, because the caller may hold a lock that it needs."""
    with database.read_committed(), database.short_lock_waits(through_commit=True):
        yield
