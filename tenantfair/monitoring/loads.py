"""Measures the unfinished runs and the waits of given tenants, at a bounded cost for each."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final, Literal, get_args

from tenantfair.core.reasons import Cause
from tenantfair.db import Database
from tenantfair.policy.inspection import COUNT_LIMIT
from tenantfair.runs.capacity import Capacity

Measure = Literal["wait", "backlog", "running"]
MEASURES: Final[tuple[Measure, ...]] = get_args(Measure)

_NO_TIME: Final = timedelta(0)

# The counts of a tenant's unfinished runs, which are columns of measure_tenants.sql. They differ from
# `runs.states`: `due` is queued or ready, and a claimed run is `running` until its lease is `expired`.
STATES: Final = ("due", "scheduled", "waiting", "poisoned", "running", "expired")


@dataclass(frozen=True, slots=True)
class Count:
    """A number, and whether it is exact, a lower bound, or taken from the workers' last survey."""

    value: int
    kind: Literal["exact", "at_least", "surveyed"] = "exact"

    @property
    def is_exact(self) -> bool:
        """Whether the number comes from a complete count of the current rows."""
        return self.kind == "exact"

    def __int__(self) -> int:
        return self.value

    def __bool__(self) -> bool:
        return self.value > 0

    def __str__(self) -> str:
        return {"exact": "{}", "at_least": "{}+", "surveyed": "~{}"}[self.kind].format(self.value)


@dataclass(frozen=True, slots=True)
class Wait:
    """How long the oldest due run of one tenant, queue and cause has waited."""

    scope_key: str
    # None if the work may be in any queue.
    queue: str | None
    cause: Cause
    since: datetime
    wait: timedelta
    # For how long the run could have started while none of the tenant's runs started or finished.
    stalled_for: timedelta

    @property
    def unexplained(self) -> timedelta:
        """The part of the wait that no pause, cap or rate explains.

        A capped tenant is `awaiting_turn` from each finish until its next start. Threads are free then, so
        only that gap counts, and not the age of its backlog.
        """
        return self.wait if self.cause in {"no_worker", "workers_full"} else self.stalled_for


@dataclass(frozen=True, slots=True)
class TenantLoad:
    """The unfinished runs of one tenant."""

    scope_key: str
    # By the names in `STATES`.
    counts: Mapping[str, Count]
    # The longest first.
    waits: tuple[Wait, ...]
    # Its fraction of the running runs, from 0 to 1.
    share: float = 0.0

    @property
    def wait(self) -> timedelta | None:
        """How long its oldest due run has waited; None if no run is due."""
        return self.waits[0].wait if self.waits else None

    @property
    def cause(self) -> Cause | None:
        """Why its oldest due run waits."""
        return self.waits[0].cause if self.waits else None

    @property
    def backlog(self) -> Count:
        """Its runs that are due and have not started."""
        return self.counts["due"]

    @property
    def running(self) -> int:
        """The number of its runs that have a live lease."""
        return self.counts["running"].value


def measure(database: Database, scope_keys: Iterable[str], capacity: Capacity) -> list[TenantLoad]:
    """Return the load of each given tenant that has unfinished runs. Call it under `index_scans_only`."""
    parameters = {"scope_keys": sorted(set(scope_keys)), "count_limit": COUNT_LIMIT}
    return [
        TenantLoad(
            row["scope_key"],
            _counts(row),
            tuple(sorted(_waits(row, capacity), key=lambda wait: (wait.since, wait.cause))),
        )
        for row in database.dicts("measure_tenants", parameters)
    ]


def _counts(row: dict[str, Any]) -> dict[str, Count]:
    """Return the counts by state. If only one reached the limit, the uncounted runs are in that state."""
    counts = {state: Count(row[state]) for state in STATES}
    uncounted = row["unfinished"] - sum(row[state] for state in STATES)
    cut_short = [state for state in STATES if row[state] >= COUNT_LIMIT] if uncounted > 0 else []
    for state in cut_short:
        counts[state] = (
            Count(row[state] + uncounted) if cut_short == [state] else Count(row[state], "at_least")
        )
    return counts


def _waits(row: dict[str, Any], capacity: Capacity) -> Iterator[Wait]:
    columns = (row[name] or () for name in ("queues", "limits", "due_since", "ready_since"))
    for queue, limit, since, ready_since in zip(*columns, strict=True):
        cause = limit or capacity.cause(queue)
        if limit:
            stalled_for = _NO_TIME
        elif row["moved_at"] is None or (cause == "no_worker" and capacity.workers):
            # Ignore the tenant's last start: it was in a queue that has a worker, and this queue has none.
            stalled_for = row["now"] - ready_since
        else:
            stalled_for = max(row["now"] - max(ready_since, row["moved_at"]), _NO_TIME)
        yield Wait(row["scope_key"], queue, cause, since, row["now"] - since, stalled_for)
