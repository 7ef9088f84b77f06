"""Explains why a run or a tenant waits. The claim's own SQL decides; this module adds what workers report."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import datetime
from typing import Any, Final, Literal
from uuid import UUID

from tenantfair import databases
from tenantfair.core import values
from tenantfair.db.queries import named_rows
from tenantfair.exceptions import InvalidTenant, RunNotFound
from tenantfair.models import Partition, Run
from tenantfair.runs.capacity import Capacity, read_capacity
from tenantfair.runs.explanation import Explanation
from tenantfair.sql import load
from tenantfair.tenants import TENANTLESS, TENANTLESS_SCOPE, TenantKey, validate_scope

# Runs ahead are counted up to this number.
AHEAD_LIMIT: Final = 2000
# With more tenants that have unfinished runs, the starts of others are not bounded.
TENANT_LIMIT: Final = 500

_NOT_DUE: Final = frozenset({"running", "finished", "scheduled", "waiting", "poisoned"})


def explain(run_id: UUID | str, *, using: str | None = None) -> Explanation:
    """Return why the run does not start now. Locks nothing and writes nothing.

    Raises `RunNotFound`, or `InvalidRun` for what is not a UUID.
    """
    wanted = values.run_id(run_id)
    return databases.search(lambda alias: explain_run_at(None, wanted, databases.get(alias).alias), using)


def explain_tenant(tenant_id: TenantKey | None, *, using: str | None = None) -> Explanation:
    """Return why the tenant's longest-waiting run does not start, apart from the tenant's other runs.

    If no run is due, the reason is that of a running, scheduled, waiting or poisoned run, in this order, or
    else `finished`. None is the tenantless scope. Raises `InvalidTenant`.
    """
    scope_key = _scope_key(tenant_id)
    return explain_tenant_at(None, scope_key, databases.of_tenant(scope_key, using).alias)


def explain_tenants(
    tenant_ids: Iterable[TenantKey | None], *, using: str | None = None
) -> dict[str | None, Explanation]:
    """Return `explain_tenant()` of up to a few hundred tenants by tenant id, without `max_other_starts`."""
    if isinstance(tenant_ids, str):
        raise InvalidTenant("tenant_ids is a list of tenant ids, not one string")
    by_alias = defaultdict(list)
    for scope_key in map(_scope_key, tenant_ids):
        by_alias[databases.for_tenant(scope_key, using)].append(scope_key)
    found: dict[str | None, Explanation] = {}
    for alias, scope_keys in by_alias.items():
        found |= _of_tenants(None, scope_keys, read_capacity(alias), alias)
    return found


def explain_run_at(now: datetime | None, run_id: UUID, alias: str) -> Explanation:
    """Explain a run at `now`; None is the database's clock."""
    run = Run.objects.using(alias).filter(run_id=run_id).values_list("queue_name", "moving_to").first()
    if run is None:
        raise RunNotFound(run_id)
    queue, moving_to = run
    capacity = read_capacity(alias)
    queues = _competing_queues(capacity, queue)
    found = _rows(alias, "explain_run", run_id=run_id, now=now, queues=queues, limit=AHEAD_LIMIT)
    if not found:
        raise RunNotFound(run_id)
    (explained,) = _with_moves([_explanation(found[0], "run", capacity)], alias)
    if moving_to is not None:
        raise databases.InTransit(run_id, explained)
    return _with_bound(now, explained, capacity, alias)


def explain_tenant_at(now: datetime | None, scope_key: str, alias: str) -> Explanation:
    """Explain a tenant at `now`; None is the database's clock."""
    capacity = read_capacity(alias)
    (found,) = _of_tenants(now, [scope_key], capacity, alias).values()
    return _with_bound(now, found, capacity, alias)


def _scope_key(tenant_id: object) -> str:
    return validate_scope(None if tenant_id is TENANTLESS else tenant_id)


def _of_tenants(
    now: datetime | None, scope_keys: list[str], capacity: Capacity, alias: str
) -> dict[str | None, Explanation]:
    found = _rows(alias, "explain_tenants", scope_keys=scope_keys, now=now)
    tenant_ids = [scope_key or None for scope_key in scope_keys]
    idle = {each: Explanation(reason="finished", subject="tenant", tenant_id=each) for each in tenant_ids}
    explained = idle | {facts["tenant_id"]: _explanation(facts, "tenant", capacity) for facts in found}
    return {each.tenant_id: each for each in _with_moves(list(explained.values()), alias)}


def _with_moves(found: list[Explanation], alias: str) -> Iterator[Explanation]:
    """Name the move that holds a tenant. To the claim, its hold is a pause of the tenant."""
    partitions = Partition.objects.using(alias).exclude(moved_to=None, moving_from=None)
    held = partitions.in_bulk([each.tenant_id for each in found]) if len(databases.aliases()) > 1 else {}
    for each in found:
        row = held.get(each.tenant_id)
        if row is None or (each.subject, each.reason) == ("run", "finished"):
            yield each
        else:
            limited_by = "move" if (each.reason, each.limited_by) == ("paused", "tenant") else each.limited_by
            yield replace(each, limited_by=limited_by, moved_to=row.moved_to, moving_from=row.moving_from)


def _competing_queues(capacity: Capacity, queue: str) -> list[str] | None:
    """Return the queues whose runs every worker of `queue` also takes (None: all)."""
    serving = capacity.serving(queue)
    if capacity.workers and not serving:
        # The runs that the other workers are busy with would hide that this queue has no worker.
        return [queue]
    sets = [worker.queues for worker in serving if worker.queues is not None]
    return sorted(frozenset.intersection(*sets)) if sets else None


def _explanation(facts: dict[str, Any], subject: Literal["run", "tenant"], capacity: Capacity) -> Explanation:
    if facts["reason"] in _NOT_DUE:
        return Explanation(subject=subject, **facts)
    serving = capacity.serving(facts["queue"])
    return Explanation(
        subject=subject,
        **facts | {"reason": facts["reason"] or capacity.cause(facts["queue"])},
        ahead_is_exact=facts["ahead"] != AHEAD_LIMIT,
        workers=len(serving),
        threads=sum(worker.threads for worker in serving),
    )


def _with_bound(now: datetime | None, found: Explanation, capacity: Capacity, alias: str) -> Explanation:
    if found.reason not in {"workers_full", "awaiting_turn"} or found.is_legacy:
        return found
    # Each set of queues has its own cursor, and the bound counts the starts of one cursor.
    queues, *other_sets = {worker.queues for worker in capacity.serving(found.queue)}
    if other_sets:
        return found
    (bound,) = _rows(
        alias,
        "explain_starts_before",
        scope_key=found.tenant_id or TENANTLESS_SCOPE,
        now=now,
        queues=None if queues is None else sorted(queues),
        limit=TENANT_LIMIT,
    )
    return replace(found, max_other_starts=bound["starts"])


def _rows(alias: str, statement: str, **params: Any) -> list[dict[str, Any]]:
    return named_rows(alias, load(statement), params)
