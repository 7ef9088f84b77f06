"""Forwards the runs that reach a tenant's former database, from processes that still have the old map."""

from __future__ import annotations

from collections.abc import Sequence

from django.db import OperationalError
from django.db.models import Q

from tenantfair import databases
from tenantfair.models import Partition
from tenantfair.moving import transfer
from tenantfair.moving.route import UNDER_WAY, Route, listed
from tenantfair.runs.states import IS_UNCLAIMED


def pending(using: str) -> list[Route]:
    """Return the routes of the tenants that have left the database `using` and still have work there."""
    if len(databases.aliases()) == 1:
        return []
    has_work = Q(schedule__in_ring=True) | Q(move_state__has_any_keys=UNDER_WAY)
    left = Partition.objects.using(using).filter(has_work, moved_to__isnull=False)
    return [Route(tenant, using, str(target)) for tenant, target in left.values_list("scope_key", "moved_to")]


def forward(routes: Sequence[Route]) -> int:
    """Move the runs that have no lease, and onward if the tenant has moved again. Returns how many moved.

    A database that does not answer ends the call. Any other error stops only one tenant, and the first is
    raised at the end.
    """
    todo = list(routes)
    errors: list[Exception] = []
    total = 0
    for route in todo:
        try:
            listed(route.target)
            # Expired leases stay: after an outage, live ones look expired until their workers renew them.
            sent = sum(counts.runs for counts in transfer.send_runs(route, IS_UNCLAIMED))
            total += sent
            if sent and (onward := route.onward()) and onward not in todo:
                todo.append(onward)
        except Exception as error:
            if databases.is_unreachable(error):
                raise
            if not (isinstance(error, OperationalError) and route.source_database.is_contention(error)):
                errors.append(error)
    if errors:
        raise errors[0]
    return total
