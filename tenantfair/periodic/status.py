"""Reads the next tick, the last error and the last runs of the periodic tasks of one database."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final, Literal, NamedTuple
from uuid import UUID

from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only, without_sorts
from tenantfair.periodic.entries import GRACE, LONGEST_CRON, InvalidEntry, read_named, valid_schedule
from tenantfair.periodic.fan_out import Progress
from tenantfair.periodic.from_rows import ERRORS_OF_ONE_TICK
from tenantfair.periodic.schedules import INSTANT, Schedule
from tenantfair.periodic.ticker import with_aware_times

# `schedules()` returns at most this many rows for each reason to look at one.
ROWS_PER_PROBE: Final = 100
# So many of the latest failed runs are searched for the rows that they came from.
_LATEST_FAILURES: Final = 1000
# A periodic task is failing once this many runs in a row have failed.
_FAILURES_IN_A_ROW: Final = 3


class LastRun(NamedTuple):
    """One of the last runs of a periodic task.

    It has `failed` if it is failed or poisoned, and is `retrying` after a failed attempt. It is `open` before
    its first outcome, and `gone` if it was pruned or is on another database.
    """

    run_id: UUID
    tick: datetime | None
    outcome: Literal["completed", "failed", "retrying", "cancelled", "open", "gone"]


@dataclass(frozen=True, kw_only=True, slots=True)
class Status:
    """An entry of `TENANTFAIR["PERIODIC"]`, or the row of `PeriodicTask` with the key `row_id`."""

    # A row's name may reveal a tenant.
    name: str
    row_id: int | None
    task_path: str
    # The scope key; None for an entry with `tenants`.
    tenant: str | None
    # None if it is invalid.
    schedule: Schedule | None = None
    # The first tick that has not been fired, which may be past. None if no tick will come.
    next_tick: datetime | None = None
    is_overdue: bool = False
    last_tick: datetime | None = None
    # Why the last attempt to fire failed; empty if it did not. It holds no payload.
    error: str = ""
    # The newest first. Of a tick with many tenants, they are a sample.
    last_runs: tuple[LastRun, ...] = ()
    # False for an entry that no worker has in its settings yet.
    is_known: bool = True

    @property
    def label(self) -> str:
        """How log records name it, without a tenant's text."""
        return repr(self.name) if self.row_id is None else f"#{self.row_id}"

    @property
    def is_stuck(self) -> bool:
        """Whether its error keeps every tick from firing until it is fixed."""
        return bool(self.error) and not self.error.startswith(ERRORS_OF_ONE_TICK)

    @property
    def is_failing(self) -> bool:
        """Whether it is enabled and its last runs have all failed, or are retrying."""
        ended = [run for run in self.last_runs if run.outcome not in ("open", "cancelled")]
        judged = ended[:_FAILURES_IN_A_ROW] + [run for run in ended if run.tick == ended[0].tick]
        has_failed = bool(ended) and all(run.outcome in ("failed", "retrying") for run in judged)
        return has_failed and self.next_tick is not None


def schedules(*, using: str) -> list[Status]:
    """Return the entries of the settings that fire on `using`, and a bounded number of its enabled rows.

    These rows are the next to fire, those with an error, and those whose runs have failed lately. So a kind
    of trouble shows however many rows there are. A table that the role may not read is left out.
    """
    database = Database(using)
    ids = []
    if database.value("periodic_may_read", ["tenantfair_periodictask"]):
        with index_scans_only(using), without_sorts(using):
            sizes = {"rows": ROWS_PER_PROBE, "runs": _LATEST_FAILURES}
            ids = [pk for (pk,) in database.rows("periodic_probe_rows", sizes)]
    return of_entries(using=using) + of_rows(ids, using=using)


def of_entries(*, using: str) -> list[Status]:
    """Return the entries of the settings that fire on `using`."""
    database = Database(using)
    entries = {
        name: raw
        for name, raw in get_settings().periodic.items()
        if isinstance(name, str) and name.isprintable() and isinstance(raw, Mapping)
    }
    if not entries or not database.value("periodic_may_read", ["tenantfair_periodictick"]):
        return []
    rows = [with_aware_times(row) for row in database.dicts("periodic_ticks", {"names": list(entries)})]
    stored, last_runs = {row["name"]: row for row in rows}, _last_runs(database, rows)
    return [
        status
        for name, raw in entries.items()
        for status in _of_entry(name, raw, stored.get(name), rows[0]["clock"], last_runs, using)
    ]


def of_rows(ids: Collection[int], *, using: str) -> list[Status]:
    """Return the rows with these keys, in the order of the keys."""
    if not ids:
        return []
    database = Database(using)
    found = database.dicts("periodic_status_of_rows", {"ids": list(ids), "longest_cron": LONGEST_CRON})
    last_runs = _last_runs(database, found)
    return [_of_row(with_aware_times(row), last_runs) for row in found]


def _of_entry(
    name: str,
    raw: Mapping[str, Any],
    stored: dict[str, Any] | None,
    now: datetime,
    last_runs: Mapping[UUID, LastRun],
    using: str,
) -> Iterator[Status]:
    schedule = valid_schedule(raw)
    since = None
    if stored is not None and str(schedule) not in json.loads(stored["absent"]):
        since = json.loads(stored["schedules"]).get(str(schedule))
    stored = stored or {}
    error = stored.get("last_error")
    try:
        if using not in read_named(name, raw).aliases():
            return
    except InvalidEntry as invalid:
        # Workers may import what this process cannot, so their word counts once they have had the entry.
        error = error or (None if since else str(invalid))
    start = now if since is None else datetime.fromisoformat(since).astimezone(UTC)
    next_tick = _next_tick(schedule, start, stored.get("last_tick_at"))
    if schedule and stored.get("progress"):
        owed = Progress.loads(stored["progress"]).tick
        next_tick = owed if since and schedule.after(owed) >= start else next_tick
    tenant = raw.get("tenant")
    yield Status(
        name=name,
        row_id=None,
        task_path=str(raw.get("task", "")),
        tenant=None if "tenants" in raw else str(tenant) if isinstance(tenant, (str, int, UUID)) else "",
        schedule=schedule,
        next_tick=next_tick,
        is_overdue=next_tick is not None and now - next_tick > GRACE,
        last_tick=stored.get("last_tick_at"),
        error=error or "",
        last_runs=tuple(last_runs[run_id] for run_id in _run_ids(stored)),
        is_known=since is not None,
    )


def _of_row(row: dict[str, Any], last_runs: Mapping[UUID, LastRun]) -> Status:
    schedule = valid_schedule({key: row[key] or None for key in ("cron", "every", "timezone")})
    next_tick = _next_tick(schedule, row["open_from"], row["last_tick_at"]) if row["enabled"] else None
    return Status(
        name=row["name"],
        row_id=row["id"],
        task_path=row["task"],
        tenant=row["tenant"],
        schedule=schedule,
        next_tick=next_tick,
        is_overdue=next_tick is not None and row["clock"] - next_tick > GRACE,
        last_tick=row["last_tick_at"],
        error=row["last_error"],
        last_runs=tuple(last_runs[run_id] for run_id in _run_ids(row)),
    )


def _next_tick(schedule: Schedule | None, start: datetime | None, last: datetime | None) -> datetime | None:
    if schedule is None or start is None:
        return None
    return schedule.first_from(start if last is None else max(start, last + INSTANT))


def _run_ids(row: Mapping[str, Any]) -> list[UUID]:
    # A run is stored again for each tick that its unique key has absorbed.
    return list(dict.fromkeys(map(UUID, json.loads(row.get("last_runs") or "[]"))))


def _last_runs(database: Database, rows: Sequence[Mapping[str, Any]]) -> dict[UUID, LastRun]:
    run_ids = list({run_id for row in rows for run_id in _run_ids(row)})
    found = database.dicts("periodic_last_runs", {"run_ids": run_ids}) if run_ids else []
    return {row["run_id"]: LastRun(**with_aware_times(row)) for row in found}
