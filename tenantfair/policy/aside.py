"""Sets the due runs of paused tasks aside, and puts them back (decision 0052).

Nothing depends on these passes being complete. A claim sets aside each such run that it meets, and workers
put back each run whose task is not paused.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Any, Final, NamedTuple

from django.db.models import DateTimeField, Func, Q, Value

from tenantfair.db import Database, wakeups
from tenantfair.db.plans import index_scans_only

BATCH: Final = 500
# No index has the order of the runs that are aside, so one sort serves this many.
_SORTED: Final = 100_000
# The year of tenantfair_aside_at().
_YEAR: Final = 9000


class Lane(NamedTuple):
    """The queued runs of one tenant, queue and priority."""

    scope_key: str
    queue_name: str
    priority: int

    @classmethod
    def of(cls, lease: Any) -> Lane:
        """Return the lane that a lease came from."""
        return cls(lease.tenant_id or "", lease.queue_name, lease.priority)


def is_aside_at(wake_at: datetime) -> bool:
    """Return whether a run's due time only says that its task is paused."""
    return wake_at.year == _YEAR


def is_aside(task_path: str) -> Q:
    """Return the condition of a task's runs that are aside. The index of due times serves it."""
    template = "(SELECT tenantfair_aside_at(%(expressions)s))"
    return Q(
        status="running", wake_at=Func(Value(task_path), template=template, output_field=DateTimeField())
    )


def set_aside(database: Database, lane: Lane | None = None) -> Iterator[None]:
    """Go through the due runs, or those of one lane, and yield after each batch."""
    params = {**dict.fromkeys(Lane._fields), **(lane._asdict() if lane else {}), "limit": BATCH}
    places = [{"wake_at": "-infinity", "id": 0}]
    while places:
        with database.short_transaction(), index_scans_only(database.alias):
            places = database.dicts("set_aside_due", params | places[0])
        yield


def put_back(database: Database) -> Iterator[None]:
    """Put back the runs of tasks that are not paused, in their order, and yield after each batch."""
    for (task_path,) in database.rows("resumed_tasks"):
        has_more = True
        while has_more:
            with index_scans_only(database.alias):
                ids = [pk for (pk,) in database.rows("runs_aside", {"task": task_path, "limit": _SORTED})]
            changed = 0
            for start in range(0, len(ids), BATCH):
                with database.short_transaction(), index_scans_only(database.alias):
                    changed += database.execute("put_back", {"ids": ids[start : start + BATCH]})
                    wakeups.request(database.alias)
                yield
            has_more = len(ids) == _SORTED and changed > 0


def set_aside_behind(database: Database, lanes: set[Lane]) -> Iterator[None]:
    """Take the lanes in which claims have met a paused task out of `lanes`, and go through each."""
    while lanes:
        yield from set_aside(database, lanes.pop())


def finish(batches: Iterator[None]) -> None:
    """Take all steps of a pass."""
    for _ in batches:
        pass
