"""Names why a tenant or a queue waits, for every page that says so."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import policy
from tenantfair.admin.base.counts import number
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.markup import badge, with_detail
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.core.reasons import WORDING, Cause, Reason
from tenantfair.monitoring import Wait
from tenantfair.monitoring.queue_waits import targets

# By cause and by whose limit it is. The tenant's own limit has the cause's usual label.
_LABELS: Final = {
    ("paused", "domain"): gettext_lazy("all paused"),
    ("paused", "parent"): gettext_lazy("group paused"),
    ("paused", "queue"): gettext_lazy("queue paused"),
    ("paused", "tenant_queue"): gettext_lazy("paused in a queue"),
    ("paused", "hold"): gettext_lazy("held in a queue"),
    ("paused", "task"): gettext_lazy("task paused"),
    ("at_cap", "parent"): gettext_lazy("group at its cap"),
    ("at_cap", "queue"): gettext_lazy("at its cap in a queue"),
    ("at_cap", "queue_limit"): gettext_lazy("queue at its cap"),
    ("rate_limited", "parent"): gettext_lazy("group rate limited"),
    ("rate_limited", "queue"): gettext_lazy("rate limited in a queue"),
    ("rate_limited", "queue_limit"): gettext_lazy("queue rate limited"),
}
_OF_ONE_TENANT: Final = frozenset({"tenant", "parent", "tenant_queue", "hold"})


def cause_label(cause: Reason | Cause, owner: str | None = None) -> str:
    """Return the name of a cause, given whose limit it is. It is empty for work that is not due."""
    return str(_LABELS.get((cause, owner or ""), WORDING[cause].label))


def causes(waits: Iterable[Wait], *, of_queues: bool = False) -> dict[Wait, SafeString]:
    """Return the badge of each wait. In a queue's row, one tenant's limit must not read as the queue's."""
    shown, cells = {wait: wait.shown for wait in waits}, {}
    capped = [wait.scope_key for wait in shown.values() if wait.cause == "at_cap" and not of_queues]
    inspections = policy.inspect_many(capped, count_limit=1, using=current_alias())
    for measured, wait in shown.items():
        owner = wait.limited_by
        label = cause_label(wait.cause, owner)
        is_of_one = owner in _OF_ONE_TENANT or (wait.cause, owner) == ("at_cap", "queue")
        if of_queues and is_of_one and has_tenants():
            label = _("one tenant: %s") % label
        target = targets().get(wait.queue or "")
        is_in_time = wait.cause == "workers_full" and target is not None and wait.wait <= target
        cell = badge("in_time" if is_in_time else wait.cause, label)
        detail = _idle_slots(wait, inspections[wait.scope_key]) if wait.scope_key in capped else ""
        cells[measured] = with_detail(cell, detail) if detail else cell
    return cells


def stopping_text(inspection: policy.Inspection) -> str:
    return _("%s yet to stop") % number(inspection.stopping)


def _idle_slots(wait: Wait, own: policy.Inspection) -> str:
    """Return why a tenant at a cap is shown with fewer running runs than that."""
    if own.stopping:
        return stopping_text(own)
    if wait.room:
        return _("its next run is starting")
    is_short = wait.limited_by == "tenant" and own.admitted_ready and own.admitted_claimed < (own.cap or 0)
    return _("%s about to restart") % number(own.admitted_ready) if is_short else ""
