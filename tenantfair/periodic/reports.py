"""Log records and counters of periodic tasks. A row is named by its id: its name may reveal a tenant."""

from __future__ import annotations

import logging
from datetime import datetime

from tenantfair import metrics
from tenantfair.core.errors import bounded
from tenantfair.periodic.entries import InvalidEntry
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.worker")


class Reports:
    """Reports in the name of one worker."""

    def __init__(self, worker_id: str) -> None:
        self._worker_id = worker_id

    def recorded(self, name: str, tick: datetime, runs: int | None) -> None:
        """Report a committed tick with its number of runs, which is None if it was skipped."""
        if runs is None:
            metrics.increment("tenantfair_periodic_ticks_total", result="skipped")
            self._log(logging.WARNING, "periodic_skipped", "skipped its missed tick of %s", name, tick)
        else:
            metrics.increment("tenantfair_periodic_ticks_total", result="fired")
            self._log(logging.INFO, "periodic_fired", "fired its tick of %s: %d runs", name, tick, runs)

    def failed(self, name: str, error: BaseException) -> None:
        """Report a periodic task that could not be fired."""
        metrics.increment("tenantfair_periodic_ticks_total", result="failed")
        cause = None if isinstance(error, InvalidEntry) else bounded(error)
        message = "cannot be fired and will be tried again: %s"
        self._log(logging.ERROR, "periodic_failed", message, name, summary(error), cause=cause)

    def stalled(self, name: str, seconds: float) -> None:
        """Report a `tenants` callable that has not returned for `seconds`."""
        metrics.increment("tenantfair_periodic_ticks_total", result="failed")
        message = "has waited %g s for its tenants callable, and fires no tick until that returns"
        self._log(logging.ERROR, "periodic_stalled", message, name, seconds)

    def bad_tenants(self, name: str, count: int, first: Exception) -> None:
        """Report the invalid ids that a `tenants` callable has returned."""
        message = "leaves out %d invalid tenant ids; the first: %s"
        self._log(logging.ERROR, "periodic_bad_tenant", message, name, count, first)

    def _log(
        self,
        level: int,
        event: str,
        message: str,
        name: str,
        *rest: object,
        cause: BaseException | None = None,
    ) -> None:
        extra = {"event": event, "worker_id": self._worker_id, "periodic": name}
        log_safely(logger, level, f"Periodic task %s {message}", name, *rest, exc_info=cause, extra=extra)


def summary(error: BaseException) -> str:
    """Return what went wrong, without text from the host's code or the database, which may quote payloads."""
    return str(error) if isinstance(error, InvalidEntry) else type(error).__name__
