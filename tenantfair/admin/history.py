"""The history: who changed a limit or a periodic task, acted on runs or reaped leases."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any, ClassVar, Final
from urllib.parse import urlencode

from django.contrib import admin
from django.core.exceptions import FieldDoesNotExist
from django.db.models import Exists, Model, OuterRef, Q, QuerySet, TextField
from django.db.models.fields.json import KeyTransform
from django.db.models.functions import Cast
from django.db.models.lookups import Contains
from django.http import HttpRequest
from django.utils.dateparse import parse_datetime
from django.utils.html import format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.base import counts, names
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.links import shown_tenant
from tenantfair.admin.base.markup import exact_time
from tenantfair.admin.base.mixins import ReadOnlyAdminMixin
from tenantfair.admin.base.pauses import pause_text
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.conf.values import MAX_CAP
from tenantfair.core.display import printable
from tenantfair.core.task_paths import task_paths
from tenantfair.models import AuditEntry, Partition, Policy
from tenantfair.policy import UNLIMITED, queue_pauses

ON_TENANT_PAGE: Final = 10

_ACTIONS: Final = {
    "policy": gettext_lazy("changed the policy"),
    "limits": gettext_lazy("changed the limits"),
    "pause_reason": gettext_lazy("gave a reason for the pause"),
    "pause_again": gettext_lazy("paused too"),
    "cancel_many": gettext_lazy("cancelled runs"),
    "retry_many": gettext_lazy("retried runs"),
    "run_now_many": gettext_lazy("made scheduled runs due"),
    "remove_tenant": gettext_lazy("removed the tenant"),
    "move_started": gettext_lazy("began to move the tenant"),
    "move_finished": gettext_lazy("moved the tenant"),
    "run_now": gettext_lazy("ran a periodic task now"),
    "drain_worker": gettext_lazy("asked a worker to drain"),
    "signal": gettext_lazy("sent a signal"),
    "add_periodic_task": gettext_lazy("added a periodic task"),
    "change_periodic_task": gettext_lazy("changed a periodic task"),
    "delete_periodic_task": gettext_lazy("deleted a periodic task"),
    "reap": gettext_lazy("reaped expired leases"),
}
# The models whose fields an action's `before` and `after` name.
_MODELS: Final[dict[str, type[Model]]] = {"policy": Policy, "limits": Partition, "remove_tenant": Partition}
# The keys of `before` and `after` that hold the names of queues, tasks or periodic tasks.
_NAMING: Final = (
    "queue",
    "task",
    "periodic_task",
    "paused_queues",
    "paused_tasks",
    "queue_caps",
    "queue_rates",
    "queue_limits",
    "queue_pause_ends",
    "queue_pauses",
)
# Counts that say nothing while they are zero, and keys that only the code needs.
_UNLESS_ZERO: Final = ("locked", "key_taken")
_INTERNAL: Final = ("rate_micros", "part_of", "last_id")
# The words for keys that are no field, or whose field has an internal name.
_LABELS: Final = {
    "reason": gettext_lazy("reason"),
    "queue_pauses": gettext_lazy("pauses in queues"),
    "key_taken": gettext_lazy("left alone for their unique key"),
    "admission_mode": gettext_lazy("order of starts"),
    "reaper_enabled": gettext_lazy("reaping allowed"),
    "reaper_dry_run_only": gettext_lazy("dry runs only"),
}


class AuditEntryAdminMixin(ReadOnlyAdminMixin[AuditEntry]):
    """A read-only list, newest first. Staff limited to some tenants see the entries of those tenants."""

    list_display = ("time", "who", "what", "tenant", "details")
    list_display_links = None
    list_parameters: ClassVar = frozenset({"scope_key"})
    list_per_page = 50
    ordering = ("-at", "-id")
    fields = readonly_fields = list_display
    search_fields = ("scope_key",)
    search_help_text = gettext_lazy("The whole name of a tenant, an actor, a queue or a task.")
    search_help_without_tenants = gettext_lazy("The whole name of an actor, a queue or a task.")

    def lookup_allowed(self, lookup: str, value: Any, request: HttpRequest | None = None) -> bool:
        return "\0" not in value and super().lookup_allowed(lookup, value, request)

    def key_of(self, object_id: str) -> None:
        """Return None: an entry has no page of its own."""

    def get_queryset(self, request: HttpRequest) -> QuerySet[AuditEntry]:
        entries, access = super().get_queryset(request), Access(self.admin_site, request)
        if access.is_limited:
            # Entries outlast their tenant, so older ones belong to a former holder of the id.
            own = Partition.objects.filter(pk=OuterRef("scope_key"), created_at__lte=OuterRef("at"))
            return entries.filter(Exists(own), scope_key__in=access.unhidden_tenants.values("pk"))
        return entries

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        changelist = super().get_changelist_instance(request)
        changelist.title = _("History")
        changelist.result_list = _without_hidden_parents(
            changelist.result_list, Access(self.admin_site, request)
        )
        return changelist

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[AuditEntry], search_term: str
    ) -> tuple[QuerySet[AuditEntry], bool]:
        term = typed_tenant(search_term)
        if "\0" in term:
            return queryset.none(), False
        if not term:
            return queryset, False
        matches = Q(scope_key__in=[term, *names.search(term)]) | Q(actor__in=[term, f"shell:{term}"])
        matches |= _naming("before", term) | _naming("after", term)
        # No index serves this search. With the ids, the list's count and its page need no scan each.
        ids = list(queryset.filter(matches).values_list("pk", flat=True)[: counts.DEPTH + 1])
        return queryset.filter(pk__in=ids), False

    @admin.display(description=gettext_lazy("time"))
    def time(self, entry: AuditEntry) -> str:
        return exact_time(entry.at)

    @admin.display(description=gettext_lazy("actor"))
    def who(self, entry: AuditEntry) -> str:
        return printable(entry.actor)

    @admin.display(description=gettext_lazy("action"))
    def what(self, entry: AuditEntry) -> str:
        if entry.action == "remove_tenant" and not entry.after.get("removed"):
            return _("began to remove the tenant")
        return str(_ACTIONS.get(entry.action, printable(entry.action)))

    @admin.display(description=gettext_lazy("tenant"))
    def tenant(self, entry: AuditEntry) -> Any:
        return None if entry.scope_key is None else shown_tenant(entry.scope_key)

    @admin.display(description=gettext_lazy("before and after"))
    def details(self, entry: AuditEntry) -> SafeString:
        lines = ((_label(entry, name), _change(entry, name)) for name in _shown(entry.before | entry.after))
        return format_html_join(SafeString("<br>"), "{}: {}", lines)


class AuditEntryAdmin(AuditEntryAdminMixin, ThemedModelAdmin):
    """The history on the default admin site."""


def tenant_history(access: Access, scope_key: str) -> dict[str, Any] | None:
    """Return the newest entries of a tenant for its page, or None if this user may not see the history."""
    page = access.site.get_model_admin(AuditEntry) if access.site.is_registered(AuditEntry) else None
    if not isinstance(page, AuditEntryAdminMixin) or not page.has_view_permission(access.request):
        return None
    entries = page.get_queryset(access.request).filter(scope_key=scope_key).order_by(*page.ordering)
    return {
        "rows": [
            (page.time(entry), page.who(entry), page.what(entry), page.details(entry))
            for entry in _without_hidden_parents(entries[:ON_TENANT_PAGE], access)
        ],
        "url": page.url("changelist", query=urlencode({"scope_key": scope_key})),
    }


def _naming(side: str, name: str) -> Q:
    """Return the condition that `before` or `after` names this queue or task."""
    # In the JSON text of a string, a list or an object: the whole name, or the last part of a path.
    whole = [json.dumps(path, ensure_ascii=False) for path in task_paths(name)]
    texts = {key: Cast(KeyTransform(key, side), TextField()) for key in _NAMING}
    tests = [Contains(text, each) for text in texts.values() for each in whole]
    tests += [
        Contains(texts[key], "." + json.dumps(name, ensure_ascii=False)[1:])
        for key in ("task", "paused_tasks")
    ]
    # Few entries have any of the keys, and one test for that costs less than one for each.
    return Q(**{f"{side}__has_any_keys": _NAMING}) & Q(*tests, _connector=Q.OR)


def _without_hidden_parents(entries: QuerySet[AuditEntry], access: Access) -> QuerySet[AuditEntry]:
    """Load `entries`, and blank out the parents that this user may not see."""
    sides = [side for entry in entries for side in (entry.before, entry.after) if side.get("group_key")]
    if access.is_limited:
        visible = access.unhidden_tenants.filter(pk__in={side["group_key"] for side in sides})
        keys = set(visible.values_list("pk", flat=True))
        for side in sides:
            if side["group_key"] not in keys:
                side["group_key"] = _("(hidden)")
    names.expect(side["group_key"] for side in sides)
    return entries


def order_of_starts(mode: object) -> str:
    return _("FIFO") if mode == "legacy" else _("fair turns")


def _label(entry: AuditEntry, name: str) -> str:
    if name in _LABELS:
        return str(_LABELS[name])
    try:
        return str(_MODELS[entry.action]._meta.get_field(name).verbose_name)  # type: ignore[union-attr]
    except (KeyError, FieldDoesNotExist):
        return printable(name.replace("_", " "))


def _shown(values: dict[str, Any]) -> list[str]:
    return [name for name in values if name not in _INTERNAL and (values[name] or name not in _UNLESS_ZERO)]


def _change(entry: AuditEntry, name: str) -> str:
    if name == "queue_pauses":
        return _queue_pauses(entry.before.get(name) or {}, entry.after.get(name) or {}, entry.at)
    return " → ".join(_value(name, side[name]) for side in (entry.before, entry.after) if name in side)


def _queue_pauses(before: queue_pauses.Stored, after: queue_pauses.Stored, at: datetime) -> str:
    """Return what has become of a tenant's pauses in those queues in which they have changed."""
    changed = sorted(queue for queue in {*before, *after} if before.get(queue) != after.get(queue))
    sides = [queue_pauses.in_force(side, at) for side in (before, after)]
    return ", ".join(
        f"{printable(queue)} {' → '.join(pause_text(queue in ends, ends.get(queue)) for ends in sides)}"
        for queue in changed
    )


def _value(name: str, value: object) -> str:
    if (name, value) in (("max_backlog", UNLIMITED), ("max_active", MAX_CAP)):
        return _("unlimited")
    if name == "admission_mode":
        return order_of_starts(value)
    if name == "group_key" and isinstance(value, str) and (parent := names.named(value)):
        return parent
    if value in (None, [], {}):
        return _("not set")
    if isinstance(value, bool):
        return _("yes") if value else _("no")
    if isinstance(value, list):
        return ", ".join(_value(name, each) for each in value)
    if isinstance(value, dict):
        # Its keys are queues, or the parts of one queue's limit.
        form = "{} ({})" if isinstance(next(iter(value.values())), dict) else "{} {}"
        keys = value if name != "limit" else _shown(value)
        inner = "limit" if name in {"queue_limits", "queue_rates"} else name
        return ", ".join(form.format(printable(key), _value(inner, value[key])) for key in keys)
    is_time = name in {"paused_until", "queue_pause_ends", "since", "until", "before"}
    return exact_time(at) if is_time and (at := parse_datetime(str(value))) else printable(str(value))
