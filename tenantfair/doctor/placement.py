"""Checks that the tenants on a database are those that `DATABASE_FOR_TENANT` assigns to it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from django.db.models import Q

from tenantfair import databases
from tenantfair.core.display import scope_label
from tenantfair.models import Partition
from tenantfair.policy.options import CONFIGURED

MOST_TENANTS: Final = 10_000


def resident_tenants(alias: str) -> list[str]:
    """Return up to `MOST_TENANTS` + 1 tenants with unfinished runs or limits that no move holds."""
    mapped = databases.aliases()
    # A backend with a database of its own puts any tenant's runs there.
    if len(mapped) == 1 or alias not in mapped or alias in databases.backends_aliases().values():
        return []
    settled = Partition.objects.using(alias).filter(moved_to=None, moving_from=None)
    in_use = settled.filter(Q(schedule__in_ring=True) | CONFIGURED).order_by("scope_key")
    return list(in_use.values_list("scope_key", flat=True)[: MOST_TENANTS + 1])


def misplaced_tenants(scope_keys: list[str], alias: str) -> Iterator[tuple[str, int, list[str]]]:
    """Yield the tenants that belong elsewhere. Calls the host's map: call it outside any transaction."""
    for scope_key in scope_keys[:MOST_TENANTS]:
        try:
            home = databases.for_tenant(scope_key)
        except Exception as error:  # the host's map may not know a deleted tenant
            yield "tenant_misplaced", 1, [f"{scope_label(scope_key)}: the map raises {type(error).__name__}"]
        else:
            if home != alias:
                yield "tenant_misplaced", 1, [f"{scope_label(scope_key)} belongs on {home}"]
    if len(scope_keys) > MOST_TENANTS:
        yield "tenants_unchecked", 1, [f"the first {MOST_TENANTS} by name were looked up"]
