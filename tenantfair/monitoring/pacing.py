"""Gives a tenant's explanation the cause that the dashboard shows, which is steady between two runs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tenantfair import policy, runs
from tenantfair.core.reasons import Limit
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.monitoring.loads import Wait, measure
from tenantfair.runs.explanation.capacity import read_capacity
from tenantfair.runs.explanation.diagnosis import fills_threads
from tenantfair.tenants import TENANTLESS_SCOPE


def explain_tenant(tenant_id: str | None, *, using: str) -> runs.Explanation:
    """Return `runs.explain_tenant()`, with the cap or rate that has only just let the tenant go."""
    why, scope_key = runs.explain_tenant(tenant_id, using=using), tenant_id or TENANTLESS_SCOPE
    if why.reason not in {"workers_full", "awaiting_turn"}:
        return why
    database, capacity = Database(using), read_capacity(using)
    with index_scans_only(using):
        loads = measure(database, [scope_key], capacity)
    due = (wait for load in loads for wait in load.waits if wait.cause != "behind_key")
    wait = next((wait for wait in due if wait.queue in (None, why.queue)), None)
    if wait is None or not wait.is_between_runs:
        return why
    why = _at_limit(why, wait, using)
    return replace(why, lacks_threads=why.reason == "rate_limited" and fills_threads(why, capacity, database))


def limit_owners(waits: Sequence[Wait], *, using: str) -> dict[Wait, str]:
    """Return whose pause, cap or rate each wait is for, in the words of `Explanation.limited_by`."""
    rows = [(wait.scope_key, wait.queue, wait.cause, wait.is_between_runs) for wait in waits]
    names = ("scope_keys", "queues", "causes", "have_let_go")
    params = {name: [row[column] for row in rows] for column, name in enumerate(names)}
    owners = Database(using).rows("limit_owners", params)
    return {wait: owner for wait, (owner,) in zip(waits, owners, strict=True)}


def _at_limit(why: runs.Explanation, wait: Wait, using: str) -> runs.Explanation:
    own = policy.inspect_many([wait.scope_key], count_limit=1, using=using)[wait.scope_key]
    limit: Limit = "at_cap" if wait.cause == "at_cap" else "rate_limited"
    why = replace(why, reason=limit, limited_by="tenant", max_other_starts=None)
    why = replace(why, has_long_runs=False, held_by_cancelled=False, own_runs_in_way=None)
    if limit == "rate_limited" and why.queue in own.queue_rates:
        return replace(why, limited_by="queue")
    shared = policy.get_default(using=using).queue_limits.get(why.queue or "")
    if shared and not own.rate:
        is_shared_cap = shared.cap is not None and own.cap is not None and shared.cap <= own.cap
        if is_shared_cap if wait.cause == "at_cap" else shared.rate:
            return replace(why, limited_by="queue_limit")
    if wait.cause == "at_cap":
        return replace(why, running=own.admitted_claimed, cap=own.cap)
    return why if own.rate else replace(why, limited_by="parent", parent=own.parent)
