"""Cancels the runs that have not started before their expiry.

A claim may reach such a run first. Its lease is then late, and `execute()` returns `Expired`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime
from typing import Final

from django.db import DatabaseError
from django.db.models import Q
from django.db.models.lookups import Exact

from tenantfair import metrics
from tenantfair.db import Database, sqlstates, wakeups
from tenantfair.models.batches import BATCHES_PER_COMMIT
from tenantfair.runs.notifying import announcing
from tenantfair.runs.outcomes import EXPIRY_ERROR
from tenantfair.runs.reading.searching import ERROR_CLASS

# A retry keeps the error but clears the expiry, so a run that is cancelled after it does not match.
HAS_EXPIRED: Final = Q(Exact(ERROR_CLASS, EXPIRY_ERROR["exception_class_path"]), expires_at__isnull=False)

_BATCH_RUNS: Final = 500
_PAGE_TENANTS: Final = 256


def expire_in_batches(database: Database, now: datetime | None = None) -> Iterator[int]:
    """Cancel the runs that are late at `now`, or by the database's clock; yield each short step's number.

    Each round gives every tenant one batch, in a transaction of its own. So a tenant delays no other by its
    backlog, a locked count, or an error of the project's triggers, which is raised at the end.
    """
    refusal: DatabaseError | None = None
    has_more = True
    while has_more:
        has_more = False
        for page in _late_tenants(database, now):
            for scope_key in page:
                try:
                    expired, may_be_cut = _expire(database, scope_key, now)
                    has_more |= may_be_cut
                except DatabaseError as error:
                    is_busy = sqlstates.sqlstate(error) == sqlstates.LOCK_NOT_AVAILABLE
                    if not is_busy and sqlstates.is_unavailable(error):
                        raise
                    expired, refusal = 0, refusal if is_busy else error
                yield expired
            yield 0
    if refusal is not None:
        raise refusal


def _late_tenants(database: Database, now: datetime | None) -> Iterator[list[str]]:
    """Yield the scope keys of the tenants that have late runs, page by page."""
    first = ""
    while True:
        rows = database.rows("expiring_tenants", {"first": first, "now": now, "limit": _PAGE_TENANTS})
        yield [scope_key for scope_key, is_late in rows if is_late]
        if len(rows) < _PAGE_TENANTS:
            return
        first = f"{rows[-1][0]}\x01"  # the least text that follows


def _expire(database: Database, scope_key: str, now: datetime | None) -> tuple[int, bool]:
    """Return how many runs one step has cancelled, and whether it may have stopped at one of its limits."""
    params = {"scope_key": scope_key, "now": now, "limit": _BATCH_RUNS, "error": json.dumps(EXPIRY_ERROR)}
    with database.short_transaction():
        rows = database.rows("expire_runs", {**params, "batches": BATCHES_PER_COMMIT})
        announcing.cancelled([row[:3] for row in rows], database.alias, expired=True)
        if expired := len(rows):
            # A slot may be free now, or a batch may go on.
            wakeups.request(database.alias)
    metrics.increment("tenantfair_expired_runs_total", expired)
    return expired, expired >= min(_BATCH_RUNS, BATCHES_PER_COMMIT) or any(on_end for *_, on_end in rows)
