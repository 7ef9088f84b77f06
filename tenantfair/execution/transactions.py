"""Finds and rolls back the transactions that a task has left open."""

from __future__ import annotations

import logging
from typing import NamedTuple

from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.pq import TransactionStatus

from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.worker")


class _State(NamedTuple):
    atomic_blocks: int = 0
    in_transaction: bool = False


class OpenTransactions:
    """This thread's transactions before a task: none in a worker, the test's own under `drain()`."""

    def __init__(self) -> None:
        self._before = {
            connection.alias: _State(len(connection.atomic_blocks), in_transaction(connection))
            for connection in connections.all(initialized_only=True)
        }

    def roll_back_new(self) -> list[str]:
        """Roll back what was begun since and not ended; return the aliases on which work was lost."""
        lost = []
        for connection in connections.all(initialized_only=True):
            before = self._before.get(connection.alias, _State())
            blocks = connection.atomic_blocks[before.atomic_blocks :]
            if not blocks and (before.in_transaction or not in_transaction(connection)):
                continue
            log_left_open(connection)
            try:
                if blocks or not _has_only_read(connection):
                    lost.append(connection.alias)
                for block in reversed(blocks):
                    connection.set_rollback(True)
                    block.__exit__(None, None, None)
                if not before.in_transaction and in_transaction(connection):
                    connection.rollback()
                    connection.set_autocommit(connection.settings_dict["AUTOCOMMIT"])
            except Error:
                connection.close()
        return lost


def log_left_open(connection: BaseDatabaseWrapper) -> None:
    """Warn that a task's open transaction on `connection` is being rolled back."""
    log_safely(
        logger,
        logging.WARNING,
        "A transaction was left open on %r after a task; it is rolled back",
        connection.alias,
        extra={"event": "transaction_left_open"},
    )


def in_transaction(connection: BaseDatabaseWrapper) -> bool:
    """Return whether a transaction is open: by `atomic()`, with autocommit off, or by a plain BEGIN."""
    session = connection.connection
    if connection.in_atomic_block or session is None:
        return connection.in_atomic_block
    if connection.vendor != "postgresql":
        manual = connection.settings_dict["AUTOCOMMIT"] and not connection.autocommit
        return bool(getattr(session, "in_transaction", manual))
    # A closed session has the status UNKNOWN.
    return session.pgconn.transaction_status not in {TransactionStatus.IDLE, TransactionStatus.UNKNOWN}


def _has_only_read(connection: BaseDatabaseWrapper) -> bool:
    """Return whether this is the transaction that any read begins on an alias with AUTOCOMMIT off."""
    if connection.settings_dict["AUTOCOMMIT"] or connection.vendor != "postgresql":
        return False
    try:
        with connection.cursor() as cursor:
            cursor.execute("SELECT pg_current_xact_id_if_assigned() IS NULL")
            return bool(cursor.fetchone()[0])
    except Error:
        return False
