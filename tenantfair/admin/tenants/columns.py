"""The columns of the list of tenants, and the read-only fields of a tenant's page."""

from __future__ import annotations

from typing import Final

from django.contrib import admin
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.forms import CheckboxInput
from django.utils.formats import localize
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.base import names
from tenantfair.admin.base.causes import cause_label
from tenantfair.admin.base.counts import number
from tenantfair.admin.base.links import shown_tenant, to_object_id
from tenantfair.admin.base.markup import (
    badge,
    code,
    duration,
    highlight,
    id_label,
    link,
    scope_label,
    with_detail,
)
from tenantfair.admin.base.pauses import pause_text
from tenantfair.admin.base.versions import row_version
from tenantfair.admin.tenants.listing import backlog_of, inspection_of, load_of
from tenantfair.core.display import printable
from tenantfair.models import Partition
from tenantfair.monitoring.retries import NONE_APART
from tenantfair.policy import Inspection

TECHNICAL: Final = (
    "queued",
    "admitted_ready",
    "admitted_claimed",
    "debt",
    "unfinished",
    "parked",
    "ring_position",
    "grants",
)


class TenantColumnsMixin:
    """Displays tenants that `attach_inspections()` has prepared."""

    @admin.display(description=gettext_lazy("select"))
    def action_checkbox(self, obj: Partition) -> SafeString:
        """Return the version, and a checkbox with the object id. A browser sends an empty key as `on`."""
        label = _("Select this object for an action - %(tenant)s") % {"tenant": scope_label(obj.scope_key)}
        box = CheckboxInput(
            {"class": "action-select", "aria-label": label, "autocomplete": "off"}, lambda _value: False
        )
        object_id = to_object_id(obj.scope_key)
        return box.render(ACTION_CHECKBOX_NAME, object_id) + row_version(object_id, obj.partition_version)

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: Partition) -> SafeString:
        unnamed = format_html('<span class="tenantfair-scope">{}</span>', id_label(obj.scope_key))
        # A list puts the whole cell into a link.
        label = format_html("{}", shown_tenant(obj.scope_key, unnamed, is_linked=False))
        inspection = inspection_of(obj)
        paused = pause_text(True, inspection.paused_until)
        is_paused_in_queue = len(inspection.queue_pauses) > len(inspection.held_queues)
        for applies, text in (
            (inspection.paused, paused),
            (is_paused_in_queue, cause_label("paused", "tenant_queue")),
            (inspection.is_full, _("backlog full")),
        ):
            if applies:
                label = format_html("{} {}", label, highlight(text))
        return label

    @admin.display(description=gettext_lazy("tenant id"))
    def whole_id(self, obj: Partition) -> SafeString:
        return code(obj.scope_key)

    @admin.display(description="")
    def row_link(self, obj: Partition) -> SafeString | None:
        """Return the link to the tenant's row of `TENANT_MODEL`."""
        name = names.name_of(obj.scope_key)
        if name is None or not name.url:
            return None
        return format_html(
            '<a href="{0}" title="{1}" aria-label="{1}">↗</a>', name.url, _("Open %s") % name.text
        )

    @admin.display(description=gettext_lazy("cap"))
    def cap(self, obj: Partition) -> SafeString:
        inspection = inspection_of(obj)
        source = _("override") if inspection.source == "override" else _("default")
        value = "-" if inspection.cap is None else inspection.cap
        return format_html('<span class="tenantfair-cap">{} <small>{}</small></span>', value, source)

    @admin.display(description=gettext_lazy("running"), ordering="pk")
    def running(self, obj: Partition) -> SafeString:
        inspection = inspection_of(obj)
        running, links = inspection.admitted_claimed, vars(obj).get("links")
        url = links.runs(tenant=obj.scope_key, state="running") if links and running else ""
        count = link(number(running), url)
        if not inspection.debt:
            return count
        return format_html("{} {}", count, highlight(_("over the cap")))

    @admin.display(description=gettext_lazy("due"), ordering="pk")
    def backlog(self, obj: Partition) -> SafeString:
        backlog, load = backlog_of(inspection_of(obj)), load_of(obj)
        if "links" not in vars(obj):
            return link(number(backlog), "")
        due: SafeString = vars(obj)["links"].due(backlog, vars(obj)["apart"], obj.scope_key)
        if load and load.behind_keys:
            return with_detail(due, vars(obj)["links"].behind_keys(load.behind_keys, tenant=obj.scope_key))
        return due

    @admin.display(description=gettext_lazy("cause"))
    def cause(self, obj: Partition) -> str | SafeString:
        cause: SafeString | None = vars(obj).get("cause")
        if cause:
            return cause
        if vars(obj).get("apart", NONE_APART).held_by_paused_tasks:
            return badge("paused", cause_label("paused", "task"))
        # The database role may not read the load. A parent's inspection is about its whole group.
        held_by = None if load_of(obj) or inspection_of(obj).is_parent else inspection_of(obj).held_by
        return badge(held_by, cause_label(held_by)) if held_by else "-"

    @admin.display(description=gettext_lazy("due, without a slot"))
    def queued(self, obj: Partition) -> str:
        inspection = inspection_of(obj)
        return localize(inspection.queued) + ("" if inspection.queued_is_exact else "+")

    @admin.display(description=gettext_lazy("due, with a slot"))
    def admitted_ready(self, obj: Partition) -> int:
        return inspection_of(obj).admitted_ready

    @admin.display(description=gettext_lazy("running"))
    def admitted_claimed(self, obj: Partition) -> int:
        return inspection_of(obj).admitted_claimed

    @admin.display(description=gettext_lazy("over the cap by"))
    def debt(self, obj: Partition) -> str | SafeString:
        debt = inspection_of(obj).debt
        return highlight(debt) if debt else "0"

    @admin.display(description=gettext_lazy("unfinished"))
    def unfinished(self, obj: Partition) -> int:
        return inspection_of(obj).unfinished

    @admin.display(description=gettext_lazy("oldest wait"), ordering="pk")
    def oldest_wait(self, obj: Partition) -> str:
        load = load_of(obj)
        return duration(load.wait if load and load.behind_keys else inspection_of(obj).oldest_due_wait)

    @admin.display(description=gettext_lazy("place in the order of turns"))
    def ring_position(self, obj: Partition) -> int | None:
        return inspection_of(obj).ring_position

    @admin.display(description=gettext_lazy("slots granted so far"))
    def grants(self, obj: Partition) -> int:
        return obj.admission_epoch

    @admin.display(description=gettext_lazy("options in force"))
    def scheduling(self, obj: Partition) -> str:
        """Return the limits other than the cap. The parent is not named: this user may not see it."""
        inspection = inspection_of(obj)
        rate = {"rate": inspection.rate, "burst": inspection.burst}
        own_caps = obj.queue_caps or {}
        parts = [
            (inspection.weight > 1 and inspection.parent is None, _("weight %d") % inspection.weight),
            (inspection.rate, _("%(rate)s, burst %(burst)s") % rate),
            (inspection.max_backlog, _("backlog quota %s") % number(inspection.max_backlog or 0)),
            *((True, _queue_cap(queue, cap, inspection)) for queue, cap in sorted(own_caps.items())),
            *((True, _queue_rate(queue, inspection)) for queue in sorted(obj.queue_rates or ())),
            (inspection.is_parent, _("parent")),
            (inspection.parent, _("member of a group")),
        ]
        return "; ".join(text for applies, text in parts if applies) or "-"

    @admin.display(description=gettext_lazy("skipped until a run can start"))
    def parked(self, obj: Partition) -> str:
        return _("yes") if inspection_of(obj).parked else _("no")


def _queue_cap(queue: str, cap: int, inspection: Inspection) -> str:
    values = {"cap": number(cap), "queue": printable(queue)}
    if queue in inspection.inactive_queue_caps:
        return _("cap %(cap)s in %(queue)s (inactive)") % values
    return _("cap %(cap)s in %(queue)s") % values


def _queue_rate(queue: str, inspection: Inspection) -> str:
    if queue in inspection.inactive_queue_rates:
        return _("rate in %s (inactive)") % printable(queue)
    return _("%(rate)s in %(queue)s, burst %(burst)s") % {
        "queue": printable(queue),
        **inspection.queue_rates[queue],
    }
