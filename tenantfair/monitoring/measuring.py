"""Measures given tenants as they are now, at a bounded cost for each."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta
from typing import Any, Final

from tenantfair.db.queries import named_rows
from tenantfair.monitoring.records import STATES, Count, TenantLoad, Wait
from tenantfair.policy.inspection import COUNT_LIMIT
from tenantfair.runs.capacity import Capacity
from tenantfair.sql import statement

_NO_TIME: Final = timedelta(0)


def measure(scope_keys: Iterable[str], capacity: Capacity, alias: str) -> list[TenantLoad]:
    """Return the load of those of the tenants that have unfinished runs. Call it under `index_scans_only`."""
    parameters = {"scope_keys": sorted(set(scope_keys)), "count_limit": COUNT_LIMIT}
    return [
        TenantLoad(
            row["scope_key"],
            _counts(row),
            tuple(sorted(_waits(row, capacity), key=lambda wait: (wait.since, wait.cause))),
        )
        for row in named_rows(alias, statement("measure_tenants"), parameters)
    ]


def _counts(row: dict[str, Any]) -> dict[str, Count]:
    """Return the counts by state. If just one has reached the limit, the uncounted runs must be in it."""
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
            # Starts in the queues that have a worker say nothing about one that has none.
            stalled_for = row["now"] - ready_since
        else:
            stalled_for = max(row["now"] - max(ready_since, row["moved_at"]), _NO_TIME)
        yield Wait(row["scope_key"], queue, cause, since, row["now"] - since, stalled_for)
