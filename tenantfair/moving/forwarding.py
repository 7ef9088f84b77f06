"""Forwards the runs that reach a tenant's former database, from processes that still have the old map."""

from __future__ import annotations

from collections.abc import Sequence

from django.db import OperationalError, connections
from django.db.models import Q

from tenantfair.models import Partition
from tenantfair.moving import transfer
from tenantfair.moving.move import listed
from tenantfair.moving.route import Route
from tenantfair.runs._statements import is_contention


def pending(using: str) -> list[Route]:
    """Return the routes of the tenants that have left the database `using` and still have work there."""
    has_work = Q(schedule__in_ring=True) | Q(move_state__has_key="batch")
    left = Partition.objects.using(using).filter(has_work, moved_to__isnull=False)
    return [Route(tenant, using, str(target)) for tenant, target in left.values_list("scope_key", "moved_to")]


def forward(routes: Sequence[Route]) -> None:
    """Move the runs that may leave now. One tenant's error stops no other; the first is raised at the end."""
    errors: list[Exception] = []
    for route in routes:
        try:
            for alias in (route.source, listed(route.target)):
                connections[alias].set_autocommit(True)  # The project may have it off.
            for _ in transfer.send_runs(route):
                pass
        except Exception as error:
            if not (isinstance(error, OperationalError) and is_contention(error, route.source)):
                errors.append(error)
    if errors:
        raise errors[0]
