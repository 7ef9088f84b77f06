"""Reads the scopes' effective caps and exact counts, without locks and without reading finished runs."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import nullcontext
from typing import Any, Final, Literal

from django.db import connections
from django.db.models import Q

from tenantfair import databases
from tenantfair.conf import MAX_CAP
from tenantfair.db.plans import index_scans_only
from tenantfair.db.queries import named_rows
from tenantfair.exceptions import InactiveEngine, NotInitialized
from tenantfair.models import Partition
from tenantfair.policy.options import CONFIGURED
from tenantfair.policy.records import Inspection
from tenantfair.sql import load
from tenantfair.tenants import TenantKey, tenant_text, validate_scope

# The `count_limit` of the admin and of `tenantfair_inspect`.
COUNT_LIMIT: Final = 500


def inspect(tenant_id: TenantKey | None, *, using: str | None = None) -> Inspection:
    """Return one scope's effective cap and counts. An unknown scope reads as zeros and is not created.

    Raises `InvalidTenant`, `NotInitialized` before the first boot, and `InactiveEngine` in a legacy domain,
    where caps do not hold; `inspect_many` answers there too. Inside a transaction that has enqueued, the
    transaction's own runs are counted first, which locks their counts until it ends.
    """
    scope_key = validate_scope(tenant_id)
    row = _rows([scope_key], databases.for_tenant(scope_key, using))[0]
    if not row.pop("initialized"):
        raise NotInitialized
    if row["mode"] != "tenant_fair":
        raise InactiveEngine(row["mode"])
    return _decode(row)


def inspect_many(
    scope_keys: Iterable[TenantKey], *, count_limit: int | None = None, using: str | None = None
) -> dict[str, Inspection]:
    """Return the inspections of up to a few hundred scopes by scope key, from one statement per database.

    Never refuses: in a legacy domain `mode` says so, and before the first boot `cap` is None.

    With `count_limit`, the cost does not grow with a scope's backlog. `queued` is then a lower bound for a
    scope with that many queued runs and also that many scheduled, waiting or poisoned ones.
    """
    if count_limit is not None and (type(count_limit) is not int or not 1 <= count_limit <= MAX_CAP):
        raise ValueError(f"count_limit is None or an integer in 1..{MAX_CAP}, not {count_limit!r}")
    by_alias: dict[str, list[str]] = {}
    wanted = dict.fromkeys(map(tenant_text, scope_keys))
    for key in wanted:
        by_alias.setdefault(databases.for_tenant(key, using), []).append(key)
    rows = [row for alias, keys in by_alias.items() for row in _rows(keys, alias, count_limit)]
    for row in rows:
        del row["initialized"]
    found = {row["scope_key"]: _decode(row) for row in rows}
    return {key: found[key] for key in wanted}


def list_scopes(limit: int, *, using: str | None = None) -> list[str]:
    """Return up to `limit` keys of scopes with unfinished runs or any option, by database and ring order."""
    scopes = Partition.objects.filter(Q(schedule__in_ring=True) | CONFIGURED).order_by(
        "schedule__ring_position"
    )
    keys = scopes.values_list("scope_key", flat=True)
    found = (key for alias in databases.aliases(using) for key in keys.using(alias)[:limit])
    return list(dict.fromkeys(found))[:limit]


def count_own_writes(alias: str) -> None:
    """Update the scopes' counters for the runs that the caller's open transaction has written."""
    if not connections[alias].get_autocommit():
        with connections[alias].cursor() as cursor:
            cursor.execute("SELECT tenantfair_fold() WHERE pg_current_xact_id_if_assigned() IS NOT NULL")


def _rows(scope_keys: list[str], alias: str, count_limit: int | None = None) -> list[dict[str, Any]]:
    count_own_writes(alias)
    with nullcontext() if count_limit is None else index_scans_only(alias):
        return named_rows(
            alias, load("inspect_scopes"), {"scope_keys": scope_keys, "count_limit": count_limit}
        )


def _decode(row: dict[str, Any]) -> Inspection:
    source: Literal["override", "default"] = "override" if row.pop("overridden") else "default"
    return Inspection(source=source, **row)
