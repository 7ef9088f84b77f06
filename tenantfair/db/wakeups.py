"""Notifies workers after a commit that there may be work. It is only a hint, because workers also poll.

An enqueue calls `request()`. After the commit, the same thread sends `NOTIFY` with an empty payload on the
same connection (decision 0022). A wake-up that cannot be sent is dropped. `TENANTFAIR["LISTEN"] = False`
turns all of it off.

The channel belongs to the domain: `tenantfair_` and the object id of its run table.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from django.db import connections, transaction
from django.utils import timezone
from psycopg.pq import PipelineStatus, TransactionStatus

from tenantfair.conf import get_settings
from tenantfair.db import internals
from tenantfair.sql import statement
from tenantfair.telemetry.logs import EventLog

log = EventLog(logging.getLogger("tenantfair.wakeups"))

# After a wake-up, a process sends no other for this long. Workers poll once more when that time has passed.
SPACING_SECONDS: Final = 0.01
_AFTER_FAILURE_SECONDS: Final = 1.0

# By alias, until when this process sends nothing. It has no lock: a race only sends one wake-up more.
_silent_until: Final[dict[str, float]] = {}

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
            _send(self.alias)


def _send(alias: str) -> None:
    connection, now = connections[alias], time.monotonic()
    if now < _silent_until.get(alias, -math.inf) or not _is_free(connection.connection):
        return
    _silent_until[alias] = now + SPACING_SECONDS
    try:
        # Tells Django of an error, so that it does not keep a lost connection for the next request.
        with connection.wrap_database_errors:
            # Not through Django's cursor, or the number of a request's queries would depend on the clock.
            connection.connection.execute(statement("wakeup_send"), prepare=False)
    except Exception:  # polling finds the work
        _silent_until[alias] = time.monotonic() + _AFTER_FAILURE_SECONDS
        log.debug("wakeup_failed", "a wake-up was not sent", exc_info=True)


def _is_free(session: Any) -> bool:
    """Return whether a statement on `session` would be a transaction of its own."""
    return (
        session is not None
        and session.autocommit
        and session.info.transaction_status == TransactionStatus.IDLE
        and session.info.pipeline_status == PipelineStatus.OFF
    )
