"""Runs single statements so that a failure does not break the caller's transaction."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any, Final, TypeVar

from django.db import OperationalError, connections, transaction

from tenantfair.db import prepared
from tenantfair.db.sqlstates import DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, SERIALIZATION_FAILURE, sqlstate
from tenantfair.db.transactions import read_committed
from tenantfair.sql import load

T = TypeVar("T")

_TRIES: Final = 8
_LONGEST_PAUSE: Final = 0.2


def in_transaction(alias: str) -> bool:
    """Return whether the caller has a transaction open on `alias`."""
    return not connections[alias].get_autocommit()


def rows(alias: str, sql: str, params: Mapping[str, Any]) -> list[tuple[Any, ...]]:
    """Run one statement and return its rows.

    In an open transaction it runs behind a savepoint, so an error leaves the transaction usable;
    otherwise it commits by itself.
    """
    with _guard(alias), connections[alias].cursor() as cursor:
        cursor.execute(sql, params)
        return list(cursor.fetchall())


def prepared_rows(alias: str, sql: str, params: Mapping[str, Any]) -> Sequence[tuple[Any, ...]]:
    """As `rows()`, for a statement that workers send all the time."""
    with _guard(alias):
        return prepared.fetch(connections[alias], sql, params)[1]


def _guard(alias: str) -> AbstractContextManager[object]:
    return transaction.atomic(using=alias) if in_transaction(alias) else nullcontext()


def is_contention(error: OperationalError, alias: str) -> bool:
    """Return whether the atomic block that `error` has ended may succeed if it is simply tried again."""
    if sqlstate(error) in {SERIALIZATION_FAILURE, DEADLOCK_DETECTED}:
        return not in_transaction(alias)
    return sqlstate(error) == LOCK_NOT_AVAILABLE


def retried(alias: str, work: Callable[[], T]) -> T:
    """Return `work()`, tried again a few times after a serialization failure or a deadlock.

    Only outside a transaction: within one, the whole transaction must be repeated, which is the caller's.
    """
    for attempt in range(1, _TRIES):
        try:
            return work()
        except OperationalError as error:
            transient = sqlstate(error) in {SERIALIZATION_FAILURE, DEADLOCK_DETECTED}
            if not transient or in_transaction(alias):
                raise
        time.sleep(random.uniform(0, min(_LONGEST_PAUSE, 0.005 * 2**attempt)))  # noqa: S311 - jitter
    return work()


@contextmanager
def short_transaction(alias: str) -> Iterator[None]:
    """Open an atomic block for one step of a long action, with bounded waits for locks."""
    alone = not in_transaction(alias)
    with read_committed(alias), short_lock_waits(alias, alone=alone):
        yield


@contextmanager
def short_lock_waits(alias: str, *, alone: bool) -> Iterator[None]:
    """Bound the waits for rows and unique keys; use it inside an atomic block.

    The caller's own lock_timeout is in force again afterwards. Where the transaction is ours `alone`, its
    commit is bounded, too: it may meet a transaction that holds the tenant's count.
    """
    with connections[alias].cursor() as cursor:
        cursor.execute(load("bound_lock_wait"))
        before, _ = cursor.fetchone()
        yield
        if not alone:
            cursor.execute("SELECT set_config('lock_timeout', %s::text, true)", [before])
