"""Resumes the tenants whose pause has reached its end."""

from __future__ import annotations

import math
from collections.abc import Iterator
from datetime import datetime
from typing import Final

from django.db import OperationalError
from django.db.models.functions import Now

from tenantfair import audit
from tenantfair.db import Database, wakeups
from tenantfair.models import Partition
from tenantfair.policy.tenants import write_columns

ACTOR: Final = "timer"
_BATCH_TENANTS: Final = 200


def seconds_to_next(database: Database, now: datetime) -> float:
    """Return the seconds from `now` until the next pause ends; infinity if none has an end."""
    seconds: float | None = database.value("next_pause_end", {"now": now})
    return math.inf if seconds is None else seconds


def resume_in_batches(database: Database, now: datetime | None = None) -> Iterator[None]:
    """End the pauses that are over at `now`, or else by the database's clock, and yield after each batch.

    A tenant that another transaction has locked is left to a later call, which sees that transaction's edit.
    """
    if seconds_to_next(database, now or database.now()) > 0:
        return
    partitions = Partition.objects.using(database.alias)
    due = partitions.filter(paused_until__lte=now or Now(), moving_from=None).order_by("paused_until")
    size = _BATCH_TENANTS
    while True:
        keys: list[str] = []
        try:
            with audit.acting_as(ACTOR), database.short_transaction(), audit.attributed(database.alias):
                keys += due.select_for_update(no_key=True, skip_locked=True).values_list("pk", flat=True)[
                    :size
                ]
                if not keys:
                    return
                write_columns(partitions.filter(pk__in=keys), paused=False)
                wakeups.request(database.alias)
            size = min(2 * size, _BATCH_TENANTS)
        except OperationalError as error:
            if not (keys and database.is_contention(error)):
                raise
            # The commit needs the counts of members of groups. One that is locked must not stop the others.
            if len(keys) == 1:
                due = due.exclude(pk=keys[0])
            size = max(len(keys) // 2, 1)
        yield
