"""Runs a statement on the project's connection, and stops waiting for it without harming that connection.

Closing the connection would end its cursors, locks and temporary tables, and a cancel needs a server that
answers. So an answer that is late stays unread until the connection's next use (decision 0022).
"""

from __future__ import annotations

import selectors
import time
from contextlib import suppress
from typing import Any

import psycopg
from psycopg.pq import ExecStatus, PipelineStatus, TransactionStatus


def is_free(session: Any) -> bool:
    """Return whether `session` is open, and in no transaction, statement or pipeline."""
    return (
        session is not None
        and session.pgconn.transaction_status == TransactionStatus.IDLE
        and session.pgconn.pipeline_status == PipelineStatus.OFF
    )


def execute(session: Any, sql: str, *, seconds: float) -> None:
    """Run `sql` on a free session, as a transaction of its own. Django neither logs nor wraps it.

    Raises `TimeoutError` after `seconds`, while the statement goes on, and `psycopg.Error` if it fails.
    """
    with (lock := session.lock):
        # Set first, because an interrupt can also end the wait.
        session.lock = _ReadingLock(session, lock)
        session.pgconn.send_query(sql.encode())
        error = _read_answer(session.pgconn, time.monotonic() + seconds)
        session.lock = lock
    if error is not None:
        raise psycopg.OperationalError(error)


class _ReadingLock:
    """Stands in for the lock that psycopg enters before each exchange, and first reads the late answer."""

    def __init__(self, session: Any, lock: Any) -> None:
        self._session = session
        self._lock = lock

    def __enter__(self) -> None:
        with self._lock:
            if self._session.lock is self:
                with suppress(psycopg.Error):  # the exchange that follows reports a lost connection
                    _read_answer(self._session.pgconn, None)
                self._session.lock = self._lock
        self._lock.acquire()

    def __exit__(self, *_: object) -> None:
        self._lock.release()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._lock, name)


def _read_answer(pgconn: Any, deadline: float | None) -> str | None:
    """Read the results of the statement in flight, and return its error message if it has one."""
    error = None
    while True:
        if (is_unsent := pgconn.flush()) or pgconn.is_busy():
            _wait(pgconn.socket, selectors.EVENT_WRITE if is_unsent else selectors.EVENT_READ, deadline)
            pgconn.consume_input()
        elif (result := pgconn.get_result()) is None:
            break
        elif result.status == ExecStatus.FATAL_ERROR:
            error = result.error_message.decode(errors="replace")
    # The project may listen on this connection.
    while (notification := pgconn.notifies()) is not None:
        if pgconn.notify_handler is not None:
            pgconn.notify_handler(notification)
    return error


def _wait(socket: int, event: int, deadline: float | None) -> None:
    # Looked up at each call, because gevent replaces it with a selector that lets other greenlets run.
    with selectors.DefaultSelector() as selector:
        selector.register(socket, event)
        if not selector.select(None if deadline is None else deadline - time.monotonic()):
            raise TimeoutError
