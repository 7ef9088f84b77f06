"""Validates and fires the rows of `PeriodicTask`. Each row stores its last tick and its next check."""

from __future__ import annotations

import json
import math
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final

from django.apps import apps
from django.core.exceptions import ValidationError
from django.db import transaction
from django.utils.translation import gettext_lazy as _

from tenantfair import databases
from tenantfair.conf import get_settings
from tenantfair.core.errors import safe_error_text
from tenantfair.db import sqlstates
from tenantfair.exceptions import RunExists
from tenantfair.periodic.entries import Entry, InvalidEntry, read, read_schedule, read_task, read_tenant
from tenantfair.periodic.schedules import INSTANT
from tenantfair.periodic.ticker import Ticker, summary
from tenantfair.run_ids import derived_run_id
from tenantfair.runs.enqueuing import create

# Each row takes a savepoint, and PostgreSQL gets slower beyond 64 of them in a transaction.
_BATCH: Final = 25
# How soon to look again at due rows that another session has locked.
_SOON: Final = 0.25
_RETRY: Final = timedelta(seconds=30)
_RETRY_LOCKED: Final = timedelta(seconds=1)
_ERROR_BYTES: Final = 1024

# What a form shows for each invalid field.
_MESSAGES: Final = {
    "task": _("Enter the dotted path of a task that workers may run, such as shop.tasks.send_report."),
    "cron": _("Enter either a cron expression of five fields, such as 0 6 * * *, or an interval."),
    "every": _("Enter a number of seconds from 1 to 2147483647."),
    "timezone": _("Enter the name of a time zone, such as Europe/Berlin."),
    "tenant": _("Enter a valid tenant id. Leave it empty only if the project has no tenants."),
    "args": _("The arguments must be a JSON list and, with the keyword arguments, fit the task."),
    "kwargs": _("The keyword arguments must be a JSON object."),
    "missed": _("Choose what happens to a missed tick."),
}


def as_entry(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the columns of a row in the format of the settings, where an empty value is left out."""
    keys = ("task", "cron", "every", "tenant", "args", "kwargs", "timezone", "missed")
    return {key: row[key] for key in keys if row[key] not in ("", None)}


def read_row(row: Mapping[str, Any], using: str) -> Entry:
    """Return the entry that a row of the database `using` describes, or raise `InvalidEntry`."""
    entry = read(as_entry(row))
    if entry.database not in (None, using):
        raise InvalidEntry("task", f"keeps its runs in the database {entry.database!r}, not in {using!r}")
    return entry


class RowTicker(Ticker):
    """Fires the rows of the database `using`, a batch in each transaction.

    Log records name a row by its id, because its name may reveal a tenant.
    """

    def fire(self, now: datetime | None = None) -> float:
        """Fire a batch of the rows that are due at `now`, or by the database's clock.

        Returns the seconds until more may be due, which is 0 only if the batch had rows.
        """
        (next_row,) = self._fetch("periodic_next_row")
        now = now or next_row["clock"]
        if next_row["check_at"] is None:
            return math.inf
        if (wait := float((next_row["check_at"] - now).total_seconds())) > 0:
            return wait
        with transaction.atomic(using=self._using):
            rows = self._fetch("periodic_lock_rows", now=now, batch=_BATCH)
            reports = [self._fire_safely(row, now) for row in rows]
        for report in filter(None, reports):
            report()
        return 0 if rows else _SOON

    def _fire_safely(self, row: dict[str, Any], now: datetime) -> Callable[[], None] | None:
        """Fire one locked row, and return what to report after the commit."""
        try:
            with transaction.atomic(using=self._using):
                return self._fire_row(row, now)
        except Exception as error:  # one row must not stop the others
            # The tick stays open: during a roll-out, another worker may know the task.
            text = safe_error_text(summary(error), _ERROR_BYTES)
            delay = _RETRY_LOCKED if sqlstates.sqlstate(error) == sqlstates.LOCK_NOT_AVAILABLE else _RETRY
            self._fetch("periodic_defer_row", id=row["id"], check_at=now + delay, error=text)
            return partial(self._report_failure, f"#{row['id']}", error)

    def _fire_row(self, row: dict[str, Any], now: datetime) -> Callable[[], None] | None:
        arguments = {key: json.loads(row[key]) for key in ("args", "kwargs")}
        entry = read_row(row | arguments, self._using)
        start, last = row["open_from"], row["last_tick_at"]
        if last is not None:
            start = max(start, last + INSTANT)
        tick = entry.schedule.latest(start, now)
        following = entry.schedule.after(max(now, start - INSTANT))
        fired = None if tick is None or entry.skips(tick, now) else tick
        self._fetch("periodic_advance_row", id=row["id"], fired=fired, following=following)
        if fired is not None:
            self._enqueue(row["id"], entry, fired)
        if tick is None:
            return None
        return partial(self._report_tick, f"#{row['id']}", tick, None if fired is None else 1)

    def _enqueue(self, row_id: int, entry: Entry, tick: datetime) -> None:
        run = entry.run(entry.tenant, tick)
        alias = entry.database_of(entry.tenant) if self._using in databases.aliases() else self._using
        if alias == self._using:
            create(run, using=alias)
            return
        # The run is committed before the row's tick. If that commit is lost, the id prevents a second run.
        with suppress(RunExists):
            create(replace(run, run_id=derived_run_id(tick, f"{self._using}:{row_id}")), using=alias)


def validate_row(row: Mapping[str, Any], using: str) -> None:
    """Raise `ValidationError` unless a worker can fire a row with these columns."""
    raw = as_entry(row)
    keys = [
        _invalid_key(lambda: read_schedule(raw)),
        _invalid_key(lambda: read_tenant(raw)),
        _invalid_key(lambda: read_task(row["task"])) if _may_import(str(row["task"])) else "task",
    ]
    if not any(keys):
        keys = [_invalid_key(lambda: read_row(row, using))]
    if errors := {key: ValidationError(_MESSAGES[key], code="invalid") for key in keys if key}:
        raise ValidationError(errors)


def _invalid_key(read: Callable[[], object]) -> str | None:
    try:
        read()
    except InvalidEntry as error:
        return error.key
    return None


def _may_import(path: str) -> bool:
    """Return whether to look for a task at a path from a form. Importing a module runs its code."""
    module = path.rpartition(".")[0]
    parts = module.split(".")
    return "__main__" not in parts and (
        module in sys.modules
        or get_settings().task_modules is not None
        or "tasks" in parts
        or apps.get_containing_app_config(module) is not None
    )
