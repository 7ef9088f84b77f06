"""Reads and edits a tenant's pauses in single queues. `tenantfair_resumes_at.sql` describes their column."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any, Final

from django.db.models import BooleanField, Func, Q, QuerySet

from tenantfair.conf.queues import is_queue_name
from tenantfair.exceptions import InvalidOption
from tenantfair.models.policy import HAS_LONG_PAUSE, LONG_HOLDS, Partition
from tenantfair.utils.quantities import shown

Stored = Mapping[str, Mapping[str, Any]]

# The end of a pause that lasts until a resume.
NO_END: Final = "infinity"
# The condition for partitions with a pause that is no hold. It may have ended.
HAS_OWN_PAUSE: Final = Q(
    Func(
        "queue_pauses",
        template="%(expressions)s @? '$.* ? (!exists(@.held_for))'",
        output_field=BooleanField(),
    )
)
# Between two holds, the tenant's runs start and are refused again.
_BETWEEN_HOLDS: Final = timedelta(minutes=1)
# Long holds stay in their index after they have ended, so more tenants are read than are wanted.
_MOST_READ: Final = 10_000


def end_of(entry: Mapping[str, Any]) -> datetime | None:
    """Return when a stored pause ends, or None if only a resume ends it."""
    return None if entry["until"] == NO_END else datetime.fromisoformat(entry["until"]).astimezone(UTC)


def is_hold(entry: Mapping[str, Any]) -> bool:
    """Return whether a task's `RetryAfter` has set the end of a stored pause."""
    return "held_for" in entry


def in_force(stored: Stored | None, now: datetime) -> dict[str, datetime | None]:
    """Return the end of each pause that lasts beyond `now`, by queue."""
    ends = {queue: end_of(entry) for queue, entry in sorted((stored or {}).items())}
    return {queue: end for queue, end in ends.items() if end is None or end > now}


def as_fields(stored: Stored | None, now: datetime) -> dict[str, Any]:
    """Return the fields `queue_pauses` and `held_queues` of a tenant's options or inspection."""
    ends = in_force(stored, now)
    return {
        "queue_pauses": ends,
        "held_queues": tuple(each for each in ends if stored and is_hold(stored[each])),
    }


def long_ones(tenants: QuerySet[Partition], now: datetime, *, limit: int) -> dict[str, Stored]:
    """Return by tenant the pauses without an end, and the holds that have gone on for hours."""
    return long_among(dict(may_have_long(tenants).values_list("pk", "queue_pauses")), now, limit=limit)


def may_have_long(tenants: QuerySet[Partition]) -> QuerySet[Partition]:
    """Return the tenants whose pauses `long_among()` has to look at."""
    return tenants.filter(HAS_LONG_PAUSE, moved_to=None).order_by("pk")[:_MOST_READ]


def long_among(pauses: Mapping[str, Any], now: datetime, *, limit: int) -> dict[str, Stored]:
    """Do what `long_ones()` does, for pauses that were read already."""
    found: dict[str, Stored] = {}
    for key, stored in pauses.items():
        recent = in_force(stored, now - _BETWEEN_HOLDS)
        if long := {queue: stored[queue] for queue in recent if _is_long(stored[queue])}:
            found[key] = long
    return dict(islice(found.items(), limit))


def _is_long(entry: Mapping[str, Any]) -> bool:
    return bool(entry["until"] == NO_END or entry.get("held_for", 0) >= LONG_HOLDS)


def edit(queue: str, end: str | None) -> dict[str, Any]:
    """Return the edit that pauses a queue until `end`, or resumes it for None. Raises `InvalidOption`."""
    if not is_queue_name(queue):
        raise InvalidOption("queue", f"a queue's name is text that is not empty, not {shown(queue)}")
    return {queue: end and {"until": end}}


def edited(stored: Stored | None, changes: Mapping[str, Mapping[str, Any] | None]) -> Stored | None:
    """Return the column after an `edit()`. Of two pauses in one queue, the longer one stays."""
    entries = dict(stored or {})
    for queue, entry in changes.items():
        earlier = entries.pop(queue, None)
        if entry is not None:
            entries[queue] = max(entry, earlier or entry, key=_sortable_end)
    return entries or None


def _sortable_end(entry: Mapping[str, Any]) -> datetime:
    return end_of(entry) or datetime.max.replace(tzinfo=UTC)
