"""Forwards the runs that reach a tenant's former database, from processes that still have the old map."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from django.db import OperationalError
from django.db.models import Q

from tenantfair import databases
from tenantfair.models import Partition
from tenantfair.moving import transfer
from tenantfair.moving.route import UNDER_WAY, Route, listed
from tenantfair.runs.states import IS_UNCLAIMED

# How many steps, each at most one shipment, a tenant gets before the others have their turn.
_TURN: Final = 10


def pending(using: str) -> list[Route]:
    """Return the routes of the tenants that have left the database `using` and still have work there."""
    if len(databases.aliases()) == 1:
        return []
    has_work = Q(schedule__in_ring=True) | Q(move_state__has_any_keys=UNDER_WAY)
    left = Partition.objects.using(using).filter(has_work, moved_to__isnull=False)
    return [Route(tenant, using, str(target)) for tenant, target in left.values_list("scope_key", "moved_to")]


def forward(routes: Sequence[Route]) -> int:
    """Move the runs that have no lease, and onward if the tenant has moved again. Returns how many moved.

    Tenants take turns, and those whose runs come in meanwhile join them. A database that does not answer
    ends the call. Any other error stops only one tenant, and the first is raised at the end.
    """
    todo = list(routes)
    errors: list[Exception] = []
    begun: dict[Route, Iterator[transfer.Counts]] = {}
    total = 0
    while todo:
        route = todo.pop(0)
        try:
            listed(route.target)
            # Expired leases stay: after an outage, live ones look expired until their workers renew them.
            steps = begun.pop(route, None) or transfer.send_runs(route, IS_UNCLAIMED)
            turn = [counts.runs for counts in islice(steps, _TURN)]
            total += sum(turn)
            if any(turn) and (onward := route.onward()) and onward not in todo:
                todo.append(onward)
            if len(turn) == _TURN:
                # Only after progress, or tenants whose runs must stay would call each other back for ever.
                waiting = pending(route.source) if any(turn) else []
                known = {route, *todo}
                todo += [each for each in waiting if each.target == route.target and each not in known]
                todo.append(route)
                begun[route] = steps
        except Exception as error:
            if databases.is_unreachable(error):
                raise
            if not (isinstance(error, OperationalError) and route.source_database.is_contention(error)):
                errors.append(error)
    if errors:
        raise errors[0]
    return total
