"""Finds and rolls back the transactions that a task leaves open."""

from __future__ import annotations

import logging
from collections.abc import Iterable

import psycopg
from django.db import Error
from django.db.backends.base.base import BaseDatabaseWrapper

from tenantfair.db import Database
from tenantfair.db.queries import cancel_queries, is_busy
from tenantfair.db.transactions import in_transaction
from tenantfair.exceptions import TransactionLeftOpen
from tenantfair.telemetry.logs import EventLog
from tenantfair.utils.own_connections import own_connections

log = EventLog(logging.getLogger("tenantfair.worker"))


class OpenTransactions:
    """Rolls back the transactions that a task leaves open. Create it before the task.

    Transactions that are open at that time are left alone. Only a test's `drain()` has any.
    """

    def __init__(self) -> None:
        self._before = {
            connection.alias: (len(connection.atomic_blocks), in_transaction(connection))
            for connection in own_connections()
        }

    def end(self, *, has_failed: bool) -> None:
        """Leave usable connections to the hooks. Raises `TransactionLeftOpen` if a success has lost work."""
        aliases = self.roll_back_new()
        close_broken(own_connections())
        if aliases and not has_failed:
            raise TransactionLeftOpen(
                f"the task ended with a transaction open on {', '.join(map(repr, aliases))}; its writes"
                " were rolled back. Commit, or leave the atomic block, before the task ends."
            ) from None

    def roll_back_new(self) -> list[str]:
        """Roll back the transactions that the task began, and return the aliases on which work was lost."""
        lost = []
        for connection in own_connections():
            depth, was_open = self._before.get(connection.alias, (0, False))
            blocks = connection.atomic_blocks[depth:]
            if not blocks and (was_open or not in_transaction(connection)):
                continue
            log_left_open(connection)
            try:
                if blocks or not _has_only_read(connection):
                    lost.append(connection.alias)
                for block in reversed(blocks):
                    connection.set_rollback(True)
                    block.__exit__(None, None, None)
                if not was_open and in_transaction(connection):
                    connection.rollback()
                    connection.set_autocommit(connection.settings_dict["AUTOCOMMIT"])
            except Error:
                connection.close()
        return lost


def close_broken(opened: Iterable[BaseDatabaseWrapper]) -> None:
    """Close the connections whose session is lost, or was interrupted in a query. Django opens new ones."""
    for connection in opened:
        session = connection.connection
        if isinstance(session, psycopg.Connection) and (session.closed or is_busy(session)):
            cancel_queries([session])
            connection.close()


def log_left_open(connection: BaseDatabaseWrapper) -> None:
    """Warn that a task's open transaction on `connection` is being rolled back."""
    message = "A transaction was left open on %r after a task; it is rolled back"
    log.warning("transaction_left_open", message, connection.alias)


def _has_only_read(connection: BaseDatabaseWrapper) -> bool:
    """Return whether this is the transaction that any read begins on an alias with AUTOCOMMIT off."""
    if connection.settings_dict["AUTOCOMMIT"] or connection.vendor != "postgresql":
        return False
    try:
        return bool(Database(connection.alias).value("has_only_read"))
    except Error:
        return False
