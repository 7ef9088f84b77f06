"""The top of a tenant's page: its counts with their links and actions, and its group."""

from __future__ import annotations

from typing import Any, Final

from django.http import HttpRequest
from django.utils.translation import gettext as _

from tenantfair.admin.base.access import Access
from tenantfair.admin.base.causes import stopping_text
from tenantfair.admin.base.counts import less, number
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import STATE_LABELS, Tile, code, duration, lazy_label, link
from tenantfair.admin.runs.listing import count_failures
from tenantfair.admin.tenants.actions import TenantAdmin, sees_parent, tenant_url
from tenantfair.admin.tenants.listing import backlog_of, inspection_of
from tenantfair.models import Partition, Run
from tenantfair.monitoring import Count
from tenantfair.monitoring.retries import NONE_APART, read_apart, read_retries

# How many members a parent's page links to.
MAX_MEMBERS: Final = 50
_MEMBERS_READ: Final = 1000
_MOST_TASKS: Final = 5
_STATES_WITHOUT_TILE: Final = ("scheduled", "waiting", "completed", "cancelled")


def summary(access: Access, tenant: Partition) -> dict[str, Any]:
    """Return the tiles and links for a tenant from `get_object()`, as far as this user may use them."""
    links, key = Links(access), tenant.scope_key
    inspection = inspection_of(tenant)

    def tile(word: str, count: Count | int, *details: str, is_bad: bool = False) -> Tile:
        return Tile(
            str(STATE_LABELS[word]), number(count), links.runs(tenant=key, state=word), details, is_bad
        )

    apart = read_apart([key], using=access.using).get(key, NONE_APART)
    due = less(backlog_of(inspection), apart.retrying)
    cap = [] if inspection.cap is None else [_("cap %s") % number(inspection.cap)]
    waited = [_("longest for %s") % duration(inspection.oldest_due_wait)] if due else []
    stopping = [stopping_text(inspection)] if inspection.stopping else []
    tiles = [tile("running", inspection.admitted_claimed, *cap, *stopping), tile("due", due, *waited)]
    if held := apart.held_by_paused_tasks:
        url, details = links.runs(tenant=key, state="scheduled"), [_("counted as scheduled")]
        tiles.append(Tile(_("held by a paused task"), number(held), url, details, is_bad=True))
    if inspection.max_backlog is not None:
        notes = [_("backlog quota %s") % number(inspection.max_backlog)]
        notes += [_("enqueues are refused")] if inspection.is_full else []
        tiles.append(
            Tile(_("unfinished"), number(inspection.unfinished), "", notes, is_bad=inspection.is_full)
        )
    failed, not_importable = Count(0), []
    if access.may_view(Run):
        retries, failed = read_retries(access.runs, key), count_failures(access, key)
        cut = [] if retries.count.is_exact else [_("among the runs that are due first")]
        tiles.append(tile("retrying", retries.count or Count(0), *cut, is_bad=bool(retries.count)))
        tiles.append(tile("failed", failed, is_bad=bool(failed)))
        not_importable = [
            (link(code(task), links.runs(tenant=key, state="retrying", task=task)), runs)
            for task, runs in retries.not_importable.most_common(_MOST_TASKS)
        ]
    others = {word: links.runs(tenant=key, state=word) for word in _STATES_WITHOUT_TILE}
    return {
        "tiles": tiles,
        "not_importable": not_importable,
        "other_states": [link(STATE_LABELS[word], url) for word, url in others.items() if url],
        "runs_url": links.runs(tenant=key),
        "cancel_url": links.bulk("cancel", tenant=key, state="due") if due else "",
        "retry_url": links.bulk("retry", tenant=key, state="failed") if failed else "",
    }


def group_links(page: TenantAdmin, request: HttpRequest, tenant: Partition) -> dict[str, Any]:
    """Return links to the tenant's parent or to its first members, as far as this user may see them."""

    def to(scope_key: str) -> dict[str, Any]:
        return {"label": lazy_label(scope_key), "url": tenant_url(page, scope_key)}

    if tenant.group_key is None:
        return {}
    if tenant.group_key != tenant.scope_key:
        return {"group_parent": to(tenant.group_key)} if sees_parent(page, request, tenant.group_key) else {}
    # The index of a group has its members in the order of their turns, so a bounded part is sorted.
    keys = page.get_queryset(request).order_by("member_turn", "pk").values_list("pk", flat=True)
    members = sorted(keys.filter(group_key=tenant.scope_key).exclude(pk=tenant.scope_key)[:_MEMBERS_READ])
    return {"members": list(map(to, members[:MAX_MEMBERS])), "has_more_members": len(members) > MAX_MEMBERS}
