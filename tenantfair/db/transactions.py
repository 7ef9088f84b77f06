"""Commits transactions on several databases one after another, and keeps errors from undoing the caller's."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

from django.db import Error, InterfaceError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.errors import InFailedSqlTransaction
from psycopg.pq import TransactionStatus

from tenantfair.db import sqlstates
from tenantfair.db.database import Database
from tenantfair.db.queries import is_busy
from tenantfair.utils.own_connections import own_connections


class Transactions:
    """One atomic block for each alias.

    `committed` lists the aliases whose block has succeeded, and `in_doubt` one whose commit got no answer.
    """

    def __init__(self, aliases: Iterable[str]) -> None:
        self._aliases = list(aliases)
        self.committed: list[str] = []
        self.in_doubt: list[str] = []

    @contextmanager
    def opened(self) -> Iterator[None]:
        """Open all blocks. At the end, the first that fails rolls back those that are still open."""
        with ExitStack() as stack:
            # Savepoints in the caller's transactions end last, so that a failed commit undoes them too.
            for alias in sorted(self._aliases, key=lambda alias: (not Database(alias).in_transaction, alias)):
                stack.enter_context(self._atomic(alias))
            yield

    @contextmanager
    def _atomic(self, alias: str) -> Iterator[None]:
        is_committing = False
        is_outermost = not Database(alias).in_transaction
        try:
            with transaction.atomic(using=alias):
                yield
                is_committing = is_outermost
        except Error as error:
            if is_committing and (isinstance(error, InterfaceError) or sqlstates.is_disconnect(error)):
                self.in_doubt.append(alias)
            raise
        self.committed.append(alias)


@contextmanager
def kept_usable(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Roll back the writes of the block if one of its statements has failed the open transaction."""
    # Not an atomic block: a task may open a durable one, which must not be nested.
    savepoint = connection.savepoint()
    yield
    if savepoint is None:
        return
    if _is_broken(connection):
        connection.set_rollback(False)
        connection.savepoint_rollback(savepoint)
    else:
        connection.savepoint_commit(savepoint)


@contextmanager
def all_kept_usable() -> Iterator[None]:
    """Do that for each open transaction of this thread, around a block that swallows errors."""
    with ExitStack() as stack:
        for connection in own_connections():
            if connection.in_atomic_block and not _is_broken(connection):
                stack.enter_context(kept_usable(connection))
        yield


def has_broken_transaction(error: BaseException) -> bool:
    """Return whether `error` must not be swallowed, because an atomic block would then roll back silently."""
    was_broken = isinstance(error, transaction.TransactionManagementError) or isinstance(
        error.__cause__, InFailedSqlTransaction
    )
    return not was_broken and any(each.in_atomic_block and _is_broken(each) for each in own_connections())


def _is_broken(connection: BaseDatabaseWrapper) -> bool:
    return connection.needs_rollback or (
        connection.vendor == "postgresql"
        and connection.connection.info.transaction_status == TransactionStatus.INERROR
    )


def in_transaction(connection: BaseDatabaseWrapper) -> bool:
    """Return whether a transaction is open: by `atomic()`, with autocommit off, or by a plain BEGIN."""
    session = connection.connection
    if connection.in_atomic_block or session is None:
        return connection.in_atomic_block
    if connection.vendor != "postgresql":
        manual = connection.settings_dict["AUTOCOMMIT"] and not connection.autocommit
        return bool(getattr(session, "in_transaction", manual))
    if is_busy(session):  # the status does not tell then
        return not session.autocommit
    # A closed session has the status UNKNOWN.
    return session.pgconn.transaction_status not in {TransactionStatus.IDLE, TransactionStatus.UNKNOWN}
