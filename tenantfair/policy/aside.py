"""Sets the due runs of paused tasks aside, and puts them back (decision 0052).

Nothing depends on these passes being complete. A claim sets aside each such run that it meets, and workers
put back each run whose task is not paused.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Generator, Iterator
from dataclasses import dataclass
from datetime import datetime
from operator import attrgetter
from typing import Any, Final, NamedTuple

from django.db.models import DateTimeField, Func, Q, Value
from django.db.models.functions import Cast

from tenantfair.db import Database, wakeups
from tenantfair.db.plans import index_scans_only

BATCH: Final = 500
_LANES_PER_PAGE: Final = 2000
# After this many batches, a resume looks for the tasks that were resumed since it began.
_BATCHES_PER_SEARCH: Final = 200
# The year of tenantfair_aside_at().
_YEAR: Final = 9000
# The runs of any task that are aside. The days beside that year allow for the session's time zone.
IS_ASIDE: Final = Q(
    wake_at__range=(
        Cast(Value(f"{_YEAR - 1}-12-30"), DateTimeField()),
        Cast(Value(f"{_YEAR + 1}-01-02"), DateTimeField()),
    )
)


class Lane(NamedTuple):
    """The queued runs of one tenant, queue and priority."""

    scope_key: str
    queue_name: str
    priority: int

    @classmethod
    def of(cls, lease: Any) -> Lane:
        return cls(lease.tenant_id or "", lease.queue_name, lease.priority)


_BEFORE_ALL_LANES: Final = Lane("", "", -32_767)


@dataclass(slots=True)
class _Backlog:
    """One tenant's runs of one task that are aside. The last lane is next, from the run after `last_id`."""

    task_path: str
    lanes: list[Lane]
    last_id: int = 0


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
    cursors = [{"wake_at": "-infinity", "id": 0}]
    while cursors:
        with database.short_transaction(), index_scans_only(database.alias):
            cursors = database.dicts("set_aside_due", params | cursors[0])
        yield


def put_back(database: Database) -> Iterator[None]:
    """Put back the runs of tasks that are not paused, by turns, and yield after each batch."""
    has_more = True
    while has_more and (tasks := [path for (path,) in database.rows("resumed_tasks")]):
        backlogs = yield from _find_backlogs(database, tasks)
        # Enough to get through every lane whose runs are all locked or moving, so that the pass ends.
        for _ in range(_BATCHES_PER_SEARCH + sum(len(each.lanes) for each in backlogs)):
            if not backlogs:
                break
            served = [backlogs.popleft() for _ in range(min(len(backlogs), BATCH))]
            _put_back_batch(database, served)
            backlogs.extend(each for each in served if each.lanes)
            yield
        has_more = bool(backlogs)


def _find_backlogs(database: Database, tasks: list[str]) -> Generator[None, None, deque[_Backlog]]:
    """Return the tasks' backlogs, at one index search for each lane and task. Yield between pages."""
    found: defaultdict[tuple[str, str], list[Lane]] = defaultdict(list)
    lane = _BEFORE_ALL_LANES
    while True:
        with index_scans_only(database.alias):
            rows = database.rows("lanes_aside", lane._asdict() | {"tasks": tasks, "limit": _LANES_PER_PAGE})
        for *columns, paths in rows:
            lane = Lane(*columns)
            for path in paths:
                found[path, lane.scope_key].append(lane)
        if len(rows) < _LANES_PER_PAGE:
            by_priority = attrgetter("priority")
            return deque(_Backlog(path, sorted(own, key=by_priority)) for (path, _), own in found.items())
        yield


def _put_back_batch(database: Database, backlogs: list[_Backlog]) -> None:
    """Put back an equal share of each backlog, and advance it."""
    share = BATCH // len(backlogs)
    columns = zip(*((each.task_path, *each.lanes[-1], each.last_id) for each in backlogs), strict=True)
    names = ("task_paths", "scope_keys", "queue_names", "priorities", "last_ids")
    params = dict(zip(names, map(list, columns), strict=True))
    with database.short_transaction(), index_scans_only(database.alias):
        rows = database.rows("put_back", params | {"limit": share})
        if rows:
            wakeups.request(database.alias)
    unfinished = {ordinal: last_id for ordinal, count, last_id in rows if count == share}
    for ordinal, backlog in enumerate(backlogs, start=1):
        backlog.last_id = unfinished.get(ordinal, 0)
        if ordinal not in unfinished:
            backlog.lanes.pop()


def set_aside_behind(database: Database, lanes: set[Lane]) -> Iterator[None]:
    """Go through the lanes in which claims have met a paused task, and take each out of `lanes` as it begins.

    Tenants take turns, batch by batch. Another thread may add lanes meanwhile.
    """

    def walk(lane: Lane) -> Iterator[None]:
        lanes.discard(lane)
        yield from set_aside(database, lane)

    walks: dict[str, Iterator[None]] = {}
    while walks := {lane.scope_key: walk(lane) for lane in lanes.copy()} | walks:
        for scope_key in list(walks):
            try:
                yield next(walks[scope_key])
            except StopIteration:
                del walks[scope_key]


def finish(batches: Iterator[None]) -> None:
    """Take all steps of a pass."""
    for _ in batches:
        pass
