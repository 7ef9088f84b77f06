"""The sentence at the top of a run's and a tenant's page that says why it waits."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from tenantfair import runs
from tenantfair.admin.access import Access, unless_denied
from tenantfair.exceptions import InvalidTenant, RunNotFound
from tenantfair.models import Partition, Run
from tenantfair.runs import Explanation


def explanation_of(access: Access, obj: object) -> Explanation | None:
    """Return what this member of staff may know about why a run or a tenant waits; None for other objects.

    The page does without it if the run has just been deleted, or if the database role lacks a right.
    """
    if not isinstance(obj, Run | Partition):
        return None
    found = None
    with suppress(InvalidTenant, RunNotFound), unless_denied(access.using):
        if isinstance(obj, Run):
            found = runs.explain(obj.run_id, using=access.using)
        else:
            found = runs.explain_tenant(obj.scope_key or None, using=access.using)
    return None if found is None else _visible_part(access, found)


def _visible_part(access: Access, found: Explanation) -> Explanation:
    if found.parent is not None and not access.tenants.filter(pk=found.parent).exists():
        found = replace(found, parent=None)
    if not access.is_limited:
        return found
    if found.limited_by == "parent":
        # A group's slots and tokens are used by all its members, of which some may be hidden.
        found = replace(found, running=None, idle_slots=None, cap=None, next_token_at=None)
    return replace(found, max_other_starts=None, threads=None, workers=0 if found.workers == 0 else None)
