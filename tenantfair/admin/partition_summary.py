"""The top of a tenant's page: its runs by state, and the buttons that act on the tenant."""

from __future__ import annotations

from typing import Any, Final

from django.utils.translation import gettext as _

from tenantfair.admin.access import Access
from tenantfair.admin.figures import Links, Tile, count_failures, link, number
from tenantfair.admin.markup import STATE_LABELS, duration
from tenantfair.admin.partition_list import backlog_of, inspection_of
from tenantfair.models import Partition, Run
from tenantfair.monitoring import Count

_OTHER_STATES: Final = {
    "scheduled": STATE_LABELS["scheduled"],
    "awaiting_signal": STATE_LABELS["waiting"],
    "completed": STATE_LABELS["completed"],
    "cancelled": STATE_LABELS["cancelled"],
}


def summary(access: Access, tenant: Partition) -> dict[str, Any]:
    """Return the tiles and links for a tenant from `get_object()`, as far as this user may use them."""
    links, key = Links(access), tenant.scope_key
    found = inspection_of(tenant)
    backlog = backlog_of(found)
    cap = [] if found.cap is None else [_("cap %s") % number(found.cap)]
    waited = [_("longest for %s") % duration(found.oldest_due_wait)] if backlog else []
    tiles = [
        Tile(_("running"), number(found.admitted_claimed), links.runs(tenant=key, state="running"), cap),
        Tile(_("waiting"), number(backlog), links.runs(tenant=key, state="waiting"), waited),
    ]
    failed = Count(0)
    if links.admin_of(Run):
        failed = count_failures(access, key)
        url = links.runs(tenant=key, state="failed")
        tiles.append(Tile(_("failed"), number(failed), url, is_bad=bool(failed)))
    others = {label: links.runs(tenant=key, state=state) for state, label in _OTHER_STATES.items()}
    return {
        "tiles": tiles,
        "other_states": [link(label, url) for label, url in others.items() if url],
        "runs_url": links.runs(tenant=key),
        "cancel_url": links.bulk("cancel", tenant=key, state="waiting") if backlog else "",
        "retry_url": links.bulk("retry", tenant=key, state="failed") if failed else "",
    }
