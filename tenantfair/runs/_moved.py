"""What bulk actions and the removal of a tenant must know about its moves."""

from __future__ import annotations

from django.db import Error

from tenantfair import databases
from tenantfair.db import plans
from tenantfair.models import Partition, Run


def databases_of(scope_key: str, alias: str, *, follow: bool) -> list[str]:
    """Return `alias` and the databases that the tenant has left for it; each is listed after its link.

    With `follow`, also those that it has moved to, or is about to move from.
    """
    found = [alias]
    if len(listed := databases.aliases()) == 1:
        return found
    for here in found:
        if (row := Partition.objects.using(here).filter(scope_key=scope_key).first()) is None:
            continue
        ahead = (row.moved_to, row.moving_from) if follow else ()
        for other in listed:
            if other in found:
                continue
            left = Partition.objects.using(other).filter(scope_key=scope_key, moved_to=here)
            if other in ahead or (other in (row.move_state or {}).get("received", {}) and left.exists()):
                found.append(other)
    return found


def databases_with_runs(scope_key: str) -> list[str]:
    """Return the tenant's database and those that moves link to it, the ones that it has left first.

    In that order, an action on each also meets a run that is forwarded meanwhile. A database that does not
    answer is listed, but its links are not followed.
    """
    found = [databases.for_tenant(scope_key)]
    if len(listed := databases.aliases()) == 1:
        return found
    left = set()
    for here in found:
        try:
            row = Partition.objects.using(here).filter(scope_key=scope_key).first()
        except Error as error:
            if not databases.is_unreachable(error):
                raise
            continue
        if row is not None:
            linked = {row.moved_to, row.moving_from, *(row.move_state or {}).get("received", {})}
            found += [other for other in listed if other in linked and other not in found]
            if row.moved_to is not None:
                left.add(here)
    return sorted(found, key=lambda alias: alias not in left)


def drop_batch(scope_key: str, alias: str) -> None:
    """Give up the batch that a move is handing over, so that its runs can be cancelled."""
    partition = Partition.objects.using(alias).filter(scope_key=scope_key, move_state__has_key="batch")
    if state := partition.select_for_update(no_key=True).values_list("move_state", flat=True).first():
        Run.objects.using(alias).filter(plans.pk_in(state.pop("batch")["runs"])).update(moving_to=None)
        partition.update(move_state=state)
