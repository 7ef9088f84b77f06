"""What a tenant's row and page show, from the figures that are attached to it."""

from __future__ import annotations

from typing import Final

from django.contrib import admin
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.forms import CheckboxInput
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.figures import cause_badge, link, number
from tenantfair.admin.markup import duration, moment
from tenantfair.admin.object_ids import scope_label, to_object_id
from tenantfair.admin.partition_list import backlog_of, inspection_of, load_of, queued_text
from tenantfair.models import Partition
from tenantfair.monitoring import Count

COLUMNS: Final = ("scope", "running", "backlog", "oldest_wait", "cause", "cap", "scheduling")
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

_LIMITS: Final = {
    "paused": gettext_lazy("a pause"),
    "at_cap": gettext_lazy("a cap"),
    "rate_limited": gettext_lazy("a rate"),
}


def _linked(tenant: Partition, count: Count | int, state: str) -> SafeString:
    links = vars(tenant).get("links")
    url = links.runs(tenant=tenant.scope_key, state=state) if links and count else ""
    return link(number(count), url)


class PartitionColumns:
    """The columns of the list and the read-only fields of the page."""

    @admin.display(description=gettext_lazy("select"))
    def action_checkbox(self, obj: Partition) -> SafeString:
        """Like Django's, but its value is the object id: a browser sends an empty one as `on`."""
        label = _("Select this object for an action - %(tenant)s") % {"tenant": scope_label(obj.scope_key)}
        box = CheckboxInput({"class": "action-select", "aria-label": label}, lambda _value: False)
        return box.render(ACTION_CHECKBOX_NAME, to_object_id(obj.scope_key))

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: Partition) -> SafeString:
        label = format_html('<span class="tenantfair-scope">{}</span>', scope_label(obj.scope_key))
        if not inspection_of(obj).paused:
            return label
        return format_html('{} <strong class="tenantfair-alert">{}</strong>', label, _("paused"))

    @admin.display(description=gettext_lazy("cap"))
    def cap(self, obj: Partition) -> SafeString:
        found = inspection_of(obj)
        source = _("override") if found.source == "override" else _("default")
        value = "-" if found.cap is None else found.cap
        return format_html('<span class="tenantfair-cap">{} <small>{}</small></span>', value, source)

    @admin.display(description=gettext_lazy("running"), ordering="pk")
    def running(self, obj: Partition) -> SafeString:
        found = inspection_of(obj)
        count = _linked(obj, found.admitted_claimed, "running")
        if not found.debt:
            return count
        return format_html('{} <strong class="tenantfair-alert">{}</strong>', count, _("over the cap"))

    @admin.display(description=gettext_lazy("waiting"), ordering="pk")
    def backlog(self, obj: Partition) -> SafeString:
        return _linked(obj, backlog_of(inspection_of(obj)), "waiting")

    @admin.display(description=gettext_lazy("cause"))
    def cause(self, obj: Partition) -> str | SafeString:
        load = load_of(obj)
        cause = inspection_of(obj).held_by if load is None else load.cause
        return "-" if cause is None else cause_badge(cause)

    @admin.display(description=gettext_lazy("queued"))
    def queued(self, obj: Partition) -> str:
        return queued_text(inspection_of(obj))

    @admin.display(description=gettext_lazy("ready"))
    def admitted_ready(self, obj: Partition) -> int:
        return inspection_of(obj).admitted_ready

    @admin.display(description=gettext_lazy("running"))
    def admitted_claimed(self, obj: Partition) -> int:
        return inspection_of(obj).admitted_claimed

    @admin.display(description=gettext_lazy("over the cap by"))
    def debt(self, obj: Partition) -> str | SafeString:
        debt = inspection_of(obj).debt
        return format_html('<strong class="tenantfair-alert">{}</strong>', debt) if debt else "0"

    @admin.display(description=gettext_lazy("unfinished"))
    def unfinished(self, obj: Partition) -> int:
        return inspection_of(obj).unfinished

    @admin.display(description=gettext_lazy("oldest wait"), ordering="pk")
    def oldest_wait(self, obj: Partition) -> str:
        return duration(inspection_of(obj).oldest_due_wait)

    @admin.display(description=gettext_lazy("ring position"))
    def ring_position(self, obj: Partition) -> int | None:
        return inspection_of(obj).ring_position

    @admin.display(description=gettext_lazy("slots granted so far"))
    def grants(self, obj: Partition) -> int:
        return obj.admission_epoch

    @admin.display(description=gettext_lazy("options in force"))
    def scheduling(self, obj: Partition) -> str:
        """Return the weight, rate and group. The parent is not named: this user may not see it."""
        found = inspection_of(obj)
        parts = [
            (found.weight > 1 and found.parent is None, _("weight %d") % found.weight),
            (found.rate, _("%(rate)s, burst %(burst)s") % {"rate": found.rate, "burst": found.burst}),
            (found.is_parent, _("parent")),
            (found.parent, _("member of a group")),
        ]
        return "; ".join(text for applies, text in parts if applies) or "-"

    @admin.display(description=gettext_lazy("held back by"))
    def held_by(self, obj: Partition) -> str | SafeString:
        found = inspection_of(obj)
        if found.held_by is None:
            return "-"
        if found.held_until is None:
            return str(_LIMITS[found.held_by])
        return format_html("{} ({})", _LIMITS[found.held_by], moment(found.held_until))

    @admin.display(description=gettext_lazy("parked"))
    def parked(self, obj: Partition) -> str:
        return _("yes") if inspection_of(obj).parked else _("no")
