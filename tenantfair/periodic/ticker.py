"""The base of the two tickers: their statements, log records and counters."""

from __future__ import annotations

import logging
from datetime import UTC, datetime
from typing import Any

from tenantfair import metrics
from tenantfair.core.errors import bounded
from tenantfair.db import Database
from tenantfair.periodic.entries import InvalidEntry
from tenantfair.telemetry.logs import EventLog

logger = logging.getLogger("tenantfair.worker")


class Ticker:
    """Fires periodic tasks on the database `using`, and logs with the id of one worker."""

    def __init__(self, using: str, *, worker_id: str = "") -> None:
        self._using = using
        self.log = EventLog(logger, worker_id=worker_id)

    def _fetch(self, statement: str, /, **params: Any) -> list[dict[str, Any]]:
        """Run a statement and return its rows, with aware times.

        The statements return times in UTC without a zone, because Django drops the zone when USE_TZ is off.
        """
        rows = Database(self._using).dicts(statement, params)
        return [{column: _aware(value) for column, value in row.items()} for row in rows]

    def _report_tick(self, name: str, tick: datetime, runs: int | None) -> None:
        """Report a committed tick with its number of runs, which is None if it was skipped."""
        metrics.increment("tenantfair_periodic_ticks_total", result="skipped" if runs is None else "fired")
        if runs is None:
            message = "Periodic task %s skipped its missed tick of %s"
            self.log.warning("periodic_skipped", message, name, tick, periodic=name)
        else:
            message = "Periodic task %s fired its tick of %s: %d runs"
            self.log.info("periodic_fired", message, name, tick, runs, periodic=name)

    def _report_failure(self, name: str, error: BaseException) -> None:
        """Report a periodic task that could not be fired."""
        metrics.increment("tenantfair_periodic_ticks_total", result="failed")
        cause = None if isinstance(error, InvalidEntry) else bounded(error)
        message = "Periodic task %s cannot be fired and will be tried again: %s"
        self.log.error("periodic_failed", message, name, summary(error), exc_info=cause, periodic=name)


def summary(error: BaseException) -> str:
    """Describe an error without text from the project's code or the database, which may quote payloads."""
    return str(error) if isinstance(error, InvalidEntry) else type(error).__name__


def _aware(value: object) -> object:
    return value.replace(tzinfo=UTC) if isinstance(value, datetime) else value
