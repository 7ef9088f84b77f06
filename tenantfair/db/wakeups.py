"""Notifies workers after a commit that there may be work. It is only a hint, because workers also poll.

An enqueue calls `request()`. A thread, started when first needed, sends `NOTIFY` with an empty payload on a
connection of its own, at most once every 50 ms for each database. A wake-up that cannot be sent is dropped.
While the thread is idle, the caller writes to the connection itself and leaves the answer to the thread
(decision 0022). `TENANTFAIR["LISTEN"] = False` turns all of it off.

The channel belongs to the domain: `tenantfair_` and the object id of its run table.
"""

from __future__ import annotations

import atexit
import logging
import os
import selectors
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Final

import psycopg
from django.db import connections, transaction
from django.utils import timezone
from psycopg.pq import ExecStatus, TransactionStatus

from tenantfair.conf import get_settings
from tenantfair.db import dedicated, internals
from tenantfair.db.deadlines import Deadline
from tenantfair.sql import statement
from tenantfair.telemetry.logs import EventLog

log = EventLog(logging.getLogger("tenantfair.wakeups"))

_SPACING_SECONDS: Final = 0.05
_AFTER_FAILURE_SECONDS: Final = 1.0
# Short, so that an idle process holds no connection; a test database can then be dropped at once.
_LINGER_SECONDS: Final = 1.0
_EXIT_SECONDS: Final = 1.0
_DEADLINE_SECONDS: Final = 5
_LIBPQ_CALLS: Final = ("send_query", "flush", "is_busy", "consume_input", "get_result")


class _Line:
    """A connection that sends wake-ups. One thread uses it at a time."""

    def __init__(self, alias: str) -> None:
        options = {"connect_timeout": _DEADLINE_SECONDS, **connections[alias].settings_dict["OPTIONS"]}
        self._connection = dedicated.create(alias, options)
        self._uses_libpq = internals.libpq_has(*_LIBPQ_CALLS)
        try:
            with self._deadline():
                self.session = dedicated.open_session(self._connection)
        except BaseException:
            self.close()
            raise

    def begin(self) -> None:
        """Write a wake-up to the socket without blocking. Without libpq's API, leave it to `send()`."""
        if self._uses_libpq:
            self.session.pgconn.send_query(statement("wakeup_send").encode())

    def send(self) -> None:
        """Wait for the answer to a wake-up: the one that was begun, else a new one."""
        with self._deadline():
            if self._uses_libpq:
                self._finish()
            else:
                self.session.execute(statement("wakeup_send"))

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def _finish(self) -> None:
        pgconn = self.session.pgconn
        if self.session.info.transaction_status != TransactionStatus.ACTIVE:
            self.begin()
        if pgconn.flush():
            raise psycopg.OperationalError("an idle connection has no room for a wake-up")
        with selectors.DefaultSelector() as selector:
            selector.register(self.session.fileno(), selectors.EVENT_READ)
            while True:
                if pgconn.is_busy():
                    selector.select()
                    pgconn.consume_input()
                elif (answer := pgconn.get_result()) is None:
                    return
                elif answer.status != ExecStatus.TUPLES_OK:
                    raise psycopg.OperationalError(answer.error_message.decode(errors="replace"))

    def _deadline(self) -> Deadline:
        return Deadline(lambda: self._connection.connection, _DEADLINE_SECONDS, on_expiry=_log_expiry)


def _log_expiry() -> None:
    message = "The connection that sends wake-ups has not answered for %g s; it is replaced"
    log.warning("connection_deaf", message, _DEADLINE_SECONDS)


class _Sender:
    """The sender thread. Wake-ups that are requested while one is in flight are merged."""

    def __init__(self) -> None:
        self._start_afresh()

    def _start_afresh(self) -> None:
        self._changed = threading.Condition()
        self._wanted: set[str] = set()
        self._sending: set[str] = set()
        # The sender's connections, available to callers while it is idle.
        self._lent: dict[str, _Line] = {}
        self._thread: threading.Thread | None = None

    def wake(self, alias: str) -> None:
        """Ask for a wake-up and return at once."""
        with self._changed:
            if (line := self._lent.pop(alias, None)) is None:
                self._wanted.add(alias)
            else:
                # Write it here: the sender thread would first have to get the GIL from this one.
                self._sending.add(alias)
                with suppress(psycopg.Error):  # the sender thread retries
                    line.begin()
            if self._thread is None:
                thread = threading.Thread(target=self._run, name="tenantfair-wakeups", daemon=True)
                try:
                    thread.start()
                except RuntimeError:  # the system has no thread, or the interpreter is ending
                    self._wanted.clear()
                    return
                self._thread = thread
            self._changed.notify_all()

    def flush(self, seconds: float = _EXIT_SECONDS) -> bool:
        """Wait until the requested wake-ups are sent; return False on a timeout."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._wanted and not self._sending, timeout=seconds)

    def _run(self) -> None:
        lines: dict[str, _Line] = {}
        try:
            while aliases := self._next(lines):
                pause = _SPACING_SECONDS
                for alias in aliases:
                    if not _send(alias, lines):
                        pause = _AFTER_FAILURE_SECONDS
                with self._changed:
                    self._sending = set()
                    self._changed.notify_all()
                time.sleep(pause)
        finally:
            for line in lines.values():
                line.close()

    def _next(self, lines: dict[str, _Line]) -> set[str]:
        """Return the databases to wake. After an idle period return none, which ends the thread."""
        with self._changed:
            self._lent = dict(lines)
            if not self._changed.wait_for(lambda: self._wanted or self._sending, timeout=_LINGER_SECONDS):
                self._thread = None
            self._lent = {}
            # A wake-up that is already in flight does not cover later commits.
            self._sending, self._wanted = self._sending | self._wanted, self._sending & self._wanted
            return set(self._sending)


def _send(alias: str, lines: dict[str, _Line]) -> bool:
    try:
        if alias not in lines:
            lines[alias] = _Line(alias)
        lines[alias].send()
    except Exception:  # polling finds the work
        log.debug("wakeup_failed", "a wake-up was not sent", exc_info=True)
        if (broken := lines.pop(alias, None)) is not None:
            broken.close()
        return False
    return True


sender: Final = _Sender()
atexit.register(sender.flush)
if hasattr(os, "register_at_fork"):
    # A child has none of its parent's threads.
    os.register_at_fork(after_in_child=sender._start_afresh)


Due = datetime | timedelta | None


def request(using: str | None = None, *, due: Iterable[Due] = (None,)) -> None:
    """Wake the workers of `using` once the current transaction commits, or now when there is none.

    `due` gives each run's due time, delay, or None for now. No wake-up is sent for runs that the next poll
    will find before they are due, or that a savepoint rolls back. A failure to send raises nothing.
    """
    settings = get_settings()
    if not settings.listen:
        return
    alias = using or settings.database
    connection = connections[alias]
    soonest = min(map(_seconds_until, due), default=None)
    if soonest is None:
        return
    moment = time.monotonic() + soonest - settings.poll_interval
    if connection.in_atomic_block:
        # One hint serves the enqueues of a savepoint and of those inside it, so a loop of them stays cheap.
        hint, is_current = internals.last_commit_hook(connection)
        if isinstance(hint, _Hint) and (is_current or hint.due <= moment):
            hint.due = min(hint.due, moment)
            return
    elif not connection.get_autocommit():
        return  # Django has no commit hook without autocommit
    transaction.on_commit(_Hint(alias, moment), using=alias, robust=True)


def _seconds_until(due: Due) -> float:
    if due is None:
        return 0.0
    if isinstance(due, timedelta):
        return due.total_seconds()
    now = datetime.now(UTC) if timezone.is_aware(due) else datetime.now()
    return (due - now).total_seconds()


class _Hint:
    """The wake-up that one transaction or savepoint requests. It is called at the commit."""

    def __init__(self, alias: str, due: float) -> None:
        self.alias = alias
        self.due = due

    def __call__(self) -> None:
        if time.monotonic() >= self.due:
            sender.wake(self.alias)
