"""Builds the addresses of filtered lists of runs, and of the actions on all runs that match."""

from __future__ import annotations

from datetime import datetime
from typing import Final, Literal, TypedDict, Unpack
from urllib.parse import urlencode

from django.contrib.admin import AdminSite
from django.urls import NoReverseMatch, reverse

from tenantfair.admin import run_filters
from tenantfair.admin.object_ids import to_object_id
from tenantfair.admin.shown import with_database

# The operator's words. In an address, `waiting` and `failed` name the single states, as they did in 0.1.0.
_STATES: Final = {
    "running": "claimed",
    "waiting": run_filters.DUE,
    "failed": run_filters.UNSUCCESSFUL,
    "awaiting_signal": "waiting",
    "failed_only": "failed",
}


class Filters(TypedDict, total=False):
    """The filters of a link. None does not filter."""

    # A key of `_STATES`, or a state. "waiting" is due and not started, and "failed" includes poisoned.
    state: str | None
    # A scope key: the empty one is the tenantless scope.
    tenant: str | None
    task: str | None
    queue: str | None
    # The class path of the last error.
    error: str | None
    # "hour", "day", or a start and an end.
    period: str | tuple[datetime | None, datetime | None] | None
    # The name of the worker that runs them now.
    worker: str | None


def runs_url(site: AdminSite, **filters: Unpack[Filters]) -> str:
    """Return the address of the runs that match; empty if the site has no such page."""
    return _address(site, "changelist", filters)


def bulk_url(site: AdminSite, action: Literal["cancel", "retry"], **filters: Unpack[Filters]) -> str:
    """Return the address of the confirmation for all runs that match; empty if the site has no such page."""
    return _address(site, f"{action}_matching", filters)


def _address(site: AdminSite, view: str, filters: Filters) -> str:
    try:
        path = reverse(f"{site.name}:tenantfair_run_{view}")
    except NoReverseMatch:
        return ""
    state, tenant, period = filters.get("state"), filters.get("tenant"), filters.get("period")
    since, until = period if isinstance(period, tuple) else (None, None)
    values = {
        run_filters.STATE: state and _STATES.get(state, state),
        run_filters.SCOPE: None if tenant is None else to_object_id(tenant),
        run_filters.TASK: filters.get("task"),
        run_filters.QUEUE: filters.get("queue"),
        run_filters.ERROR: filters.get("error"),
        run_filters.WORKER: filters.get("worker"),
        run_filters.PERIOD: period if isinstance(period, str) else None,
        run_filters.SINCE: since and since.isoformat(),
        run_filters.UNTIL: until and until.isoformat(),
    }
    query = urlencode({name: value for name, value in values.items() if value})
    return with_database(f"{path}?{query}" if query else path)
