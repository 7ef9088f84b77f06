"""Runs the package's SQL files on one database, and opens the transactions that they need."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final, Self, TypeAlias, TypeVar

from django.db import OperationalError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from tenantfair.db import prepared
from tenantfair.db.sqlstates import DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, SERIALIZATION_FAILURE, sqlstate
from tenantfair.exceptions import SchemaMismatch
from tenantfair.sql import statement
from tenantfair.utils.jitter import jittered

T = TypeVar("T")
Params: TypeAlias = Mapping[str, Any] | Sequence[Any] | None
Row: TypeAlias = tuple[Any, ...]

_TRIES: Final = 8
_LONGEST_PAUSE: Final = 0.2


@dataclass(frozen=True, slots=True)
class Database:
    """One alias of `settings.DATABASES`. `tenantfair.databases` decides which one a call uses.

    It holds no connection: each method uses the calling thread's connection for the alias. `name` is always
    the name of a file in `tenantfair/sql`, without its folder and suffix.
    """

    alias: str

    @property
    def connection(self) -> BaseDatabaseWrapper:
        """This thread's connection."""
        return connections[self.alias]

    @property
    def in_test_case(self) -> bool:
        """Whether the innermost atomic block is that of Django's `TestCase`, which never commits."""
        blocks = self.connection.atomic_blocks
        return bool(blocks and getattr(blocks[-1], "_from_testcase", False))

    @property
    def is_under_test_case(self) -> bool:
        """Whether the outermost atomic block is that of Django's `TestCase`."""
        blocks = self.connection.atomic_blocks
        return bool(blocks and getattr(blocks[0], "_from_testcase", False))

    @property
    def in_transaction(self) -> bool:
        """Whether this thread has a transaction open."""
        return not self.connection.get_autocommit()

    def require_postgresql(self) -> Self:
        """Return this database, or raise `SchemaMismatch` if it has another vendor. It does not connect."""
        if (vendor := self.connection.vendor) != "postgresql":
            raise SchemaMismatch(
                [f"found the database vendor {vendor}, need postgresql"],
                f'Set the "ENGINE" of DATABASES["{self.alias}"] to "django.db.backends.postgresql", or let'
                ' TENANTFAIR["DATABASE"] or --database name such a database.',
            )
        return self

    def execute(self, name: str, params: Params = None) -> int:
        """Run a statement and return the number of rows that it affected."""
        with self.connection.cursor() as cursor:
            cursor.execute(statement(name), params)
            return int(cursor.rowcount)

    def rows(self, name: str, params: Params = None) -> list[Row]:
        """Run a statement and return its rows."""
        return self.raw(statement(name), params)

    def one(self, name: str, params: Params = None) -> Row:
        """Run a statement that returns exactly one row, and return that row."""
        (row,) = self.rows(name, params)
        return row

    def value(self, name: str, params: Params = None) -> Any:
        """Run a statement and return the first column of its first row, or None if it has no rows."""
        rows = self.rows(name, params)
        return rows[0][0] if rows else None

    def dicts(self, name: str, params: Params = None) -> list[dict[str, Any]]:
        """Run a statement and return its rows by column name."""
        with self.connection.cursor() as cursor:
            cursor.execute(statement(name), params)
            return _dicts(cursor)

    def in_one_message(self, sql: str, params: Mapping[str, Any]) -> list[dict[str, Any]]:
        """Run several statements in one round trip, and return the last one's rows by column name.

        Outside a transaction the server runs them as one. So a local setting works behind a pooler, and no
        lock is held while a task keeps this thread from running.
        """
        connection: Any = self.connection
        with connection.cursor() as cursor, connection.wrap_database_errors:
            # Several statements cannot be prepared, whatever the host's `prepare_threshold` says.
            cursor.cursor.execute(connection.ops.compose_sql(sql, params), prepare=False)
            while cursor.nextset():
                pass
            return _dicts(cursor)

    def raw(self, sql: str, params: Params = None) -> list[Row]:
        """Run SQL that is not a file of its own, such as DDL that the server built, and return its rows."""
        with self.connection.cursor() as cursor:
            cursor.execute(sql, params)
            return list(cursor.fetchall()) if cursor.description else []

    def prepared_rows(self, name: str, params: Mapping[str, Any] | None = None) -> Sequence[Row]:
        """Do what `rows()` does, for a statement that workers send all the time. See `db.prepared`."""
        return prepared.fetch(self.connection, statement(name), params)[1]

    def now(self) -> datetime:
        """Return the database's clock as an aware time in UTC, even if USE_TZ is off."""
        now: datetime = self.value("utc_now")
        return now.replace(tzinfo=UTC)

    def savepoint(self) -> AbstractContextManager[object]:
        """Keep an error in the block from breaking the caller's transaction, if there is one."""
        return transaction.atomic(using=self.alias) if self.in_transaction else nullcontext()

    def read_committed(self) -> AbstractContextManager[None]:
        """Open an atomic block, at READ COMMITTED unless it is part of the caller's transaction.

        Claims and enqueues keep updating the policy and the tenants' rows. At a stricter level, which may be
        the project's default, a write to those rows would fail with 40001 for as long as workers are busy.
        """
        return self._atomic("set_read_committed")

    def snapshot(self) -> AbstractContextManager[None]:
        """Open an atomic block whose reads agree with each other, unless the caller has a transaction."""
        return self._atomic("set_repeatable_read")

    @contextmanager
    def _atomic(self, set_level: str) -> Iterator[None]:
        is_outermost = not self.in_transaction
        with transaction.atomic(using=self.alias):
            if is_outermost:
                self.execute(set_level)
            yield

    @contextmanager
    def short_transaction(self) -> Iterator[None]:
        """Open an atomic block for one step of a long action, with bounded waits for locks."""
        is_outermost = not self.in_transaction
        with self.read_committed(), self.short_lock_waits(through_commit=is_outermost):
            yield

    @contextmanager
    def short_lock_waits(self, *, through_commit: bool = False) -> Iterator[None]:
        """Bound the waits for rows and unique keys in the block. Use it inside an atomic block.

        The caller's lock_timeout applies again afterwards. Pass `through_commit` if the transaction is not
        the caller's: its commit may wait for another transaction that holds the tenant's count.
        """
        before = self.value("bound_lock_wait")
        yield
        if not through_commit:
            self.execute("set_lock_timeout", [before])

    def is_contention(self, error: OperationalError) -> bool:
        """Return whether the atomic block that `error` has ended may succeed if it is tried again."""
        return self._can_repeat(error) or sqlstate(error) == LOCK_NOT_AVAILABLE

    def retried(self, work: Callable[[], T]) -> T:
        """Return `work()`, which is tried again a few times after a serialization failure or a deadlock."""
        for attempt in range(1, _TRIES):
            try:
                return work()
            except OperationalError as error:
                if not self._can_repeat(error):
                    raise
            time.sleep(jittered(min(_LONGEST_PAUSE, 0.005 * 2**attempt), spread=1))
        return work()

    def _can_repeat(self, error: OperationalError) -> bool:
        # Inside a transaction, only the caller can repeat the whole of it.
        return sqlstate(error) in {SERIALIZATION_FAILURE, DEADLOCK_DETECTED} and not self.in_transaction


def _dicts(cursor: Any) -> list[dict[str, Any]]:
    if cursor.description is None:
        return []
    columns = [column.name for column in cursor.description]
    return [dict(zip(columns, row, strict=True)) for row in cursor.fetchall()]
