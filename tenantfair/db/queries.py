"""Cancels the queries that sessions are running."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.pq import TransactionStatus

from tenantfair.db.deadlines import Deadline, shut_down
from tenantfair.sql import statement

_CANCEL_SECONDS: Final = 5


def is_busy(session: psycopg.Connection[Any]) -> bool:
    """Return whether the session is in the middle of a query."""
    return session.pgconn.transaction_status == TransactionStatus.ACTIVE


def cancel_queries(sessions: list[psycopg.Connection[Any]]) -> None:
    """Cancel the queries of `sessions`, from any thread."""
    for session in sessions:
        with suppress(psycopg.Error):  # it has closed, or the server is away
            if not is_busy(session):
                continue
            # With libpq before 17, psycopg's own way has no timeout and holds the GIL.
            if psycopg.capabilities.has_cancel_safe():
                session.cancel_safe(timeout=_CANCEL_SECONDS)
            elif not _cancel_through_server(session):
                shut_down(session)


def _cancel_through_server(session: psycopg.Connection[Any]) -> bool:
    """Cancel a query from a second session. Return False if there is none, or a pooler is in between."""
    info = session.info
    # The one server that `session` has reached, of several that the settings may name.
    dsn = make_conninfo(info.dsn, host=info.host, hostaddr=info.hostaddr, port=info.port)
    try:
        second = psycopg.connect(
            dsn, autocommit=True, password=info.password, connect_timeout=_CANCEL_SECONDS
        )
        with second, Deadline(lambda: second, _CANCEL_SECONDS):
            pids = {"pid": info.backend_pid, "own_pid": second.info.backend_pid}
            return second.execute(statement("cancel_query"), pids).fetchone() == (True,)
    except psycopg.Error:
        return False
