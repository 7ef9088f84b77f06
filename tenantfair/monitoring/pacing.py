"""Gives a tenant's explanation the cause that the dashboard shows, which is steady between two runs."""

from __future__ import annotations

from dataclasses import replace
from typing import cast

from tenantfair import policy, runs
from tenantfair.core.reasons import Limit
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.monitoring.loads import measure
from tenantfair.runs.explanation.capacity import read_capacity
from tenantfair.runs.explanation.diagnosis import fills_threads
from tenantfair.tenants import TENANTLESS_SCOPE


def explain_tenant(tenant_id: str | None, *, using: str) -> runs.Explanation:
    """Return `runs.explain_tenant()`, with the cap or rate that sets the tenant's pace."""
    why, scope_key = runs.explain_tenant(tenant_id, using=using), tenant_id or TENANTLESS_SCOPE
    if why.reason not in {"workers_full", "awaiting_turn", "at_cap"}:
        return why
    database, capacity = Database(using), read_capacity(using)
    with index_scans_only(using):
        loads = measure(database, [scope_key], capacity)
    due = (wait.shown for load in loads for wait in load.waits if wait.cause != "behind_key")
    wait = next((wait for wait in due if wait.queue in (None, why.queue)), None)
    if wait is None or wait.limited_by is None or wait.cause == why.reason:
        return why
    if why.reason == "at_cap":
        why = replace(why, cap=None, running=None, idle_slots=None, parent=None, held_by=None)
        why = replace(why, stopping_slots=0, stopping_runs=(), awaits_reap=False)
    why = replace(why, reason=cast(Limit, wait.cause), limited_by=wait.limited_by, max_other_starts=None)
    why = replace(why, has_long_runs=False, held_by_cancelled=False, own_runs_in_way=None)
    if wait.limited_by == "parent":
        own = policy.inspect_many([scope_key], count_limit=1, using=using)[scope_key]
        why = replace(why, parent=scope_key if own.is_parent else own.parent)
    if wait.cap:
        return replace(why, cap=wait.cap, running=wait.cap - wait.room)
    return replace(why, lacks_threads=why.reason == "rate_limited" and fills_threads(why, capacity, database))
