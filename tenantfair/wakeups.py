"""Notifies workers after a commit that there may be work. It is only a hint, because workers also poll.

`request()` is what an enqueue calls; `tenantfair.db.notify` does the sending. `TENANTFAIR["LISTEN"] = False`
turns all of it off.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from django.db import connections, transaction
from django.utils import timezone

from tenantfair.conf import get_settings
from tenantfair.db import internals
from tenantfair.db.notify import CHANNEL_SQL, sender

__all__ = ["CHANNEL_SQL", "request"]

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
