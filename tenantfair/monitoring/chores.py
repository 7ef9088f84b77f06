"""Finds out whether a database needs a worker for something other than a due run."""

from __future__ import annotations

from datetime import timedelta

from tenantfair.db import Database
from tenantfair.moving import forwarding
from tenantfair.periodic import status
from tenantfair.periodic.ticker import with_aware_times
from tenantfair.runs.upkeep import passes
from tenantfair.sql import statement


def has_chores(database: Database, soon: timedelta) -> bool:
    """Return whether a worker has runs to release or to forward, or a tick to fire within `soon`."""
    return _has_upkeep(database) or _has_tick(database, soon) or bool(forwarding.pending(database.alias))


def _has_upkeep(database: Database) -> bool:
    look = statement("maintenance_look").format(
        next_expiry=statement("next_expiry"), next_row=statement("no_next_row")
    )
    [found] = database.in_one_message(look, {})
    # Runs stay aside for as long as their task is paused, and need no worker meanwhile.
    found["has_aside"] = found["has_aside"] and bool(database.rows("resumed_tasks"))
    return any(found[each.when] for each in passes.PASSES)


def _has_tick(database: Database, soon: timedelta) -> bool:
    ticks = []
    for entry in status.of_entries(using=database.alias):
        if entry.is_known:
            ticks.append(entry.next_tick)
        elif not entry.error:
            # A schedule begins only when a worker has seen it.
            return True
    if database.value("periodic_may_read", ["tenantfair_periodictask"]):
        ticks.append(with_aware_times(database.dicts("periodic_next_row")[0])["check_at"])
    first = min(filter(None, ticks), default=None)
    return first is not None and first <= database.now() + soon
