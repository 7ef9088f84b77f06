"""Measures the unfinished runs and the waits of given tenants, at a bounded cost for each."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final, Literal, get_args

from tenantfair.core.reasons import Cause, LimitOwner, WorkerCause
from tenantfair.db import Database
from tenantfair.policy.inspection import COUNT_LIMIT
from tenantfair.policy.options import quota_in_force
from tenantfair.runs.explanation.capacity import Capacity
from tenantfair.runs.explanation.key_backlogs import KeyBacklog, read_key_backlogs

Measure = Literal["wait", "backlog", "running"]
MEASURES: Final[tuple[Measure, ...]] = get_args(Measure)

_NO_TIME: Final = timedelta(0)
# A tenant that its cap or rate has let go is still called limited for this long. Its next start comes sooner.
_BETWEEN_RUNS: Final = timedelta(seconds=5)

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


NO_RUNS: Final = Count(0)


@dataclass(frozen=True, slots=True)
class Wait:
    """How long the oldest run of one tenant, queue and cause has been due, or behind its serial key."""

    scope_key: str
    # None if the work may be in any queue.
    queue: str | None
    cause: Cause
    since: datetime
    wait: timedelta
    # For how long the run could have started while none of the tenant's runs started or finished.
    stalled_for: timedelta
    _: KW_ONLY
    # What the cause would be without a limit.
    workers: WorkerCause = "awaiting_turn"
    # Whose limit `cause` is, in the words of `Explanation.limited_by`.
    limited_by: LimitOwner | None = None
    cap: int | None = None
    # It is positive between two runs, when the limit has just let go.
    room: int = 0
    # Whose rate seems to set the pace, although a cap is full. It is an estimate, which no check may use.
    paced_by: LimitOwner | None = None

    @property
    def shown(self) -> Wait:
        """The wait as the pages name it, with the rate that sets the pace instead of a full cap."""
        if self.cause == "at_cap" and self.paced_by:
            return replace(self, cause="rate_limited", limited_by=self.paced_by, cap=None)
        return self

    @property
    def unexplained(self) -> timedelta:
        """The part of the wait that no pause, cap, rate or key explains.

        While a tenant is `awaiting_turn`, threads are free. So only the time since its last start or finish
        counts, and not the age of its backlog.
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
    _: KW_ONLY
    unfinished: int = 0
    # Its `max_backlog` in force.
    quota: int | None = None
    # If it has due runs: how long ago the newest became due, and how long ago a run finished.
    since_arrival: timedelta | None = None
    since_finish: timedelta | None = None
    # Those of its waiting runs that wait for a serial key.
    behind_keys: Count = NO_RUNS

    @property
    def is_near_quota(self) -> bool:
        """Whether it has used 90 % of its quota. Each finish takes a full tenant just below the whole."""
        return self.quota is not None and 10 * self.unfinished >= 9 * self.quota

    @property
    def wait(self) -> timedelta | None:
        """Its longest wait; None if no run is due or behind a key."""
        return self.waits[0].wait if self.waits else None

    @property
    def cause(self) -> Cause | None:
        """The cause of its longest wait."""
        return self.waits[0].cause if self.waits else None

    @property
    def main_wait(self) -> Wait | None:
        """The wait to fix first: a missing worker comes before a cap, a rate and any longer wait."""
        due = [wait for wait in self.waits if wait.cause != "behind_key"]
        for wait in due:
            if wait.workers == "no_worker" and wait.cause != "paused":
                return replace(wait, cause="no_worker", limited_by=None)
        if due and due[0].cause != "awaiting_turn":
            return due[0]  # it may be the run in front of a key's backlog
        return self.waits[0] if self.waits else None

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
    moment = _BETWEEN_RUNS if capacity.workers else None
    parameters = {"scope_keys": sorted(set(scope_keys)), "count_limit": COUNT_LIMIT, "moment": moment}
    rows = database.dicts("measure_tenants", parameters)
    capacity = capacity.for_tenants((row["scope_key"] for row in rows if row["queues"]), database)
    keyed = read_key_backlogs(
        database, [row["scope_key"] for row in rows if row["waiting"] and row["has_keys"]]
    )

    def load(row: dict[str, Any]) -> TenantLoad:
        backlogs = keyed[row["scope_key"]]
        waits = [*_waits(row, capacity), *(_key_wait(row, each, capacity) for each in backlogs)]
        is_exact = all(each.is_exact for each in backlogs)
        return TenantLoad(
            row["scope_key"],
            _counts(row),
            tuple(sorted(waits, key=lambda wait: (wait.since, wait.cause))),
            unfinished=row["unfinished"],
            quota=quota_in_force(row["max_backlog"]),
            since_arrival=row["since_arrival"],
            since_finish=row["since_finish"],
            behind_keys=Count(sum(each.runs for each in backlogs), "exact" if is_exact else "at_least"),
        )

    return list(map(load, rows))


def has_just_finished(tenant: TenantLoad) -> bool:
    """Return whether a run of the tenant has only just ended."""
    return tenant.since_finish is not None and tenant.since_finish < _BETWEEN_RUNS


def has_just_moved(wait: Wait) -> bool:
    """Return whether a thread is free, and a run of the waiting tenant has only just started or ended."""
    return wait.cause == "awaiting_turn" and wait.stalled_for < min(_BETWEEN_RUNS, wait.wait)


def _key_wait(row: dict[str, Any], backlog: KeyBacklog, capacity: Capacity) -> Wait:
    age, workers = max(row["now"] - backlog.since, _NO_TIME), capacity.cause(backlog.queue)
    return Wait(row["scope_key"], backlog.queue, "behind_key", backlog.since, age, _NO_TIME, workers=workers)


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
    names = ("queues", "due_since", "ready_since", "limits", "owners", "caps", "rooms", "opened_at", "tokens")
    columns = zip(*(row[name] or () for name in (*names, "paced_by")), strict=True)
    for queue, since, ready_since, limit, owner, cap, room, opened_at, token, paced_by in columns:
        workers = capacity.cause(queue, row["scope_key"])
        wait = Wait(row["scope_key"], queue, workers, since, row["now"] - since, _NO_TIME, workers=workers)
        threads = sum(worker.threads for worker in capacity.serving(queue))
        # If a token waits for a thread for longer than the next one takes to come, the workers set the pace.
        has_thread = workers == "awaiting_turn" or (room and token and row["now"] - opened_at < token)
        if limit and (not room or (has_thread and since < opened_at and (cap or 1) <= threads)):
            yield replace(wait, cause=limit, limited_by=owner, cap=cap, room=room, paced_by=paced_by)
        # A member without a run of its own is not being served, whatever its group holds.
        elif row["running"] and workers == "workers_full":
            yield wait
        elif row["moved_at"] is None or capacity.leaves_out(queue):
            # Ignore the tenant's last start: it was in a queue that has a worker, and this queue has none.
            yield replace(wait, stalled_for=row["now"] - ready_since)
        else:
            yield replace(wait, stalled_for=max(row["now"] - max(ready_since, row["moved_at"]), _NO_TIME))
