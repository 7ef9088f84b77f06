"""Inserts the runs of ticks, and passes over each one that would have to wait for another transaction.

PostgreSQL has no SKIP LOCKED for a unique index or a trigger, so a short `lock_timeout` stands in for it.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from itertools import takewhile
from typing import Any, Final, Literal, NamedTuple
from uuid import UUID

from django.db import Error, transaction

from tenantfair import databases
from tenantfair.db import Database, sqlstates
from tenantfair.exceptions import RunBusy
from tenantfair.models import Run
from tenantfair.runs.enqueuing import unique_keys
from tenantfair.runs.enqueuing.backlog import Backlogs
from tenantfair.runs.new import Columns
from tenantfair.sql import statement

# Long enough for another commit to release a tenant's count.
_LOCK_TIMEOUT: Final = "50ms"
# A unique key stays locked for the whole of a request, so waiting for it is of no use.
_KEY_TIMEOUT: Final = "1ms"
# The keys and counts of inserted runs are locked until the commit, so no attempt begins after this long.
_LONGEST_HOLD: Final = 0.1


class Outcome(NamedTuple):
    """What became of one run.

    If it is `new`, `holder` is its id. It is `absorbed` if the run `holder` has its unique key, and `blocked`
    if that run is poisoned. It is `full` if its tenant's backlog quota keeps it out. It is `busy` after a
    lock timeout and `failed` after any other `error`; only these two are tried again.
    """

    result: Literal["new", "absorbed", "blocked", "full", "busy", "failed"]
    holder: UUID | None = None
    error: Exception | None = None

    @classmethod
    def of_error(cls, error: Exception) -> Outcome:
        """Return the outcome of a run that `error` has kept out."""
        return cls("busy" if is_lock_timeout(error) else "failed", error=error)

    @property
    def is_final(self) -> bool:
        """Whether the tenant has had its tick."""
        return self.result not in ("busy", "failed")


def is_lock_timeout(error: BaseException) -> bool:
    """Return whether `error` says only that another transaction was in the way."""
    return isinstance(error, RunBusy) or sqlstates.sqlstate(error) == sqlstates.LOCK_NOT_AVAILABLE


@contextmanager
def without_waiting(database: Database) -> Iterator[None]:
    """Open an atomic block in which a statement fails instead of waiting for another transaction."""
    is_outermost = not database.in_transaction
    with transaction.atomic(using=database.alias):
        _, before, _ = database.one("swap_settings", {"names": ["lock_timeout"], "values": [_LOCK_TIMEOUT]})
        yield
        if not is_outermost:
            database.execute("set_lock_timeout", [before])


def run_without_waiting(database: Database, sql: str, params: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the rows of one statement, as if it were alone in `without_waiting()`, in one round trip."""
    # The timeout must not last until the end of the caller's transaction.
    with without_waiting(database) if database.in_transaction else nullcontext():
        message = statement("periodic_lock_timeout") + sql
        return database.in_one_message(message, {**params, "lock_timeout": _LOCK_TIMEOUT})


def insert_some(
    database: Database,
    runs: Sequence[Columns],
    known: Mapping[UUID, Outcome] | None = None,
    order: Callable[[Columns], int] = lambda run: 0,
) -> list[Outcome]:
    """Insert `runs` inside `without_waiting()`, and return the outcomes of the first ones, at least of one.

    That is all of them, unless it takes too long to find those that are refused. A run whose outcome is
    `known` already is not inserted. Runs that go into one statement are sorted by `order`.
    """
    outcomes = dict(known or {})
    if left := [run for run in runs if run.run_id not in outcomes]:
        database.execute("periodic_lock_runs")
        outcomes |= dict.fromkeys(_above_quota(database, left), Outcome("full"))
        left = [run for run in left if run.run_id not in outcomes]
    size, until = len(left), math.inf
    while left and time.monotonic() < until:
        attempt = sorted(left[:size], key=order)
        try:
            found = _insert_all(database, attempt)
            size *= 2
        except (Error, RunBusy) as error:
            if databases.is_unreachable(error):
                raise
            found = [Outcome.of_error(error)] if len(attempt) == 1 else []
            size = max(len(attempt) // 4, 1)
        outcomes |= {run.run_id: outcome for run, outcome in zip(attempt, found, strict=False)}
        left = left[len(found) :]
        if found:
            until = min(until, time.monotonic() + _LONGEST_HOLD)
    return [outcomes[run.run_id] for run in takewhile(lambda run: run.run_id in outcomes, runs)]


def _above_quota(database: Database, runs: Sequence[Columns]) -> set[UUID]:
    """Return the ids of the runs that their tenants have no room for. One that is absorbed needs none.

    No other database is asked about a tenant that is moving, because all ticks would wait for its answer.
    """
    backlogs = Backlogs.read(database, runs)
    if not backlogs.excess(runs):
        return set()
    keys = {run.run_id: unique_keys.key_of(run) for run in runs if run.unique_key}
    taken = unique_keys.find_runs(database, list(keys.values()))
    # Of several runs with one key, the first stands for all.
    first: dict[object, Columns] = {}
    for run in runs:
        if keys.get(run.run_id) not in taken:
            first.setdefault(keys.get(run.run_id, run.run_id), run)
    excess = {keys.get(run_id, run_id) for run_id in backlogs.excess(list(first.values()))}
    return {run.run_id for run in runs if keys.get(run.run_id, run.run_id) in excess}


def _insert_all(database: Database, runs: Sequence[Columns]) -> list[Outcome]:
    has_keys = any(run.unique_key for run in runs)
    with transaction.atomic(using=database.alias):
        if has_keys:
            database.execute("set_lock_timeout", [_KEY_TIMEOUT])
        run_ids = unique_keys.insert_unless_taken(database, runs)
        if has_keys:
            database.execute("set_lock_timeout", [_LOCK_TIMEOUT])
        # Now and not at the commit, where one tenant's locked count would fail all.
        database.execute("fold_counts")
        holders = [
            None if run.run_id == run_id else run_id for run, run_id in zip(runs, run_ids, strict=True)
        ]
        stored = Run.objects.using(database.alias).filter(run_id__in=[each for each in holders if each])
        poisoned = {run_id for run_id, since in stored.values_list("run_id", "poisoned_at") if since}
    return [
        Outcome("new" if holder is None else "blocked" if holder in poisoned else "absorbed", run_id)
        for holder, run_id in zip(holders, run_ids, strict=True)
    ]
