"""The admin for tenants, whose model is `Partition`: their caps, counts and options."""

from __future__ import annotations

import json
from functools import partial
from typing import Any, Final

from django.contrib import admin, messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.contrib.admin.models import LogEntry
from django.contrib.admin.options import IS_POPUP_VAR
from django.contrib.admin.templatetags.admin_urls import add_preserved_filters
from django.contrib.admin.utils import unquote
from django.contrib.admin.views.main import SEARCH_VAR
from django.core.exceptions import PermissionDenied
from django.db import transaction
from django.db.models import QuerySet
from django.forms import CheckboxInput, ModelForm
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.urls import URLPattern, path
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair import policy
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.counts import number
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.links import Links, quoted_id, to_object_id, to_scope_key
from tenantfair.admin.base.markup import (
    STATE_LABELS,
    Tile,
    cause_badge,
    duration,
    highlight,
    link,
    moment,
    scope_label,
)
from tenantfair.admin.base.mixins import BoundedAdminMixin, CompareAndSetMixin, batched_path
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.admin.dashboard.page import render_dashboard
from tenantfair.admin.history import tenant_history
from tenantfair.admin.runs.listing import count_failures
from tenantfair.admin.tenants.actions import removal_url, removal_view, reset_after_confirmation, set_paused
from tenantfair.admin.tenants.forms import (
    NewOverrideForm,
    OverrideForm,
    change_text,
    override_text,
    to_tenant,
)
from tenantfair.admin.tenants.listing import (
    MEASURES,
    CapFilter,
    LoadFilter,
    PartitionChangeList,
    attach_inspections,
    backlog_of,
    inspection_of,
    load_of,
    queued_text,
)
from tenantfair.core.display import printable, quoted
from tenantfair.core.reasons import WORDING
from tenantfair.models import Partition, Run
from tenantfair.monitoring import Count
from tenantfair.policy import Inspection
from tenantfair.policy.options import SCHEDULING
from tenantfair.policy.similar import is_known, similar_tenants

# How many members a parent's page links to.
MAX_MEMBERS: Final = 50
_MEMBERS_READ: Final = 1000
_TECHNICAL: Final = (
    "queued",
    "admitted_ready",
    "admitted_claimed",
    "debt",
    "unfinished",
    "parked",
    "ring_position",
    "grants",
)
# The states without a tile, by their names in `runs_query()`.
_OTHER_STATES: Final = {
    "scheduled": STATE_LABELS["scheduled"],
    "waiting": STATE_LABELS["waiting"],
    "completed": STATE_LABELS["completed"],
    "cancelled": STATE_LABELS["cancelled"],
}


class _NamedScope:
    """Stands in for a partition in Django's templates, which print its label and build URLs from `pk`."""

    # Themes read the model's names from the object of a page.
    _meta = Partition._meta

    def __init__(self, scope_key: str) -> None:
        self.pk = to_object_id(scope_key)
        self.label = scope_label(scope_key)

    def __str__(self) -> str:
        return self.label


class PartitionAdminMixin(CompareAndSetMixin[Partition], BoundedAdminMixin[Partition]):
    """Shows tenants, and edits their overrides and options with the permission `override_cap`.

    Nothing is deleted here, and a tenant is added only by setting an override for it.
    """

    is_keyed_by_tenant = True
    list_display = ("scope", "running", "backlog", "oldest_wait", "cause", "cap", "scheduling")
    list_display_links = ("scope",)
    list_filter = (LoadFilter, CapFilter)
    list_parameters = frozenset({"load", "cap"})
    list_per_page = 50
    ordering = ("scope_key",)
    search_fields = ("scope_key",)
    search_help_text = gettext_lazy(
        "The beginning of a tenant id. If none matches exactly, similar ids are shown."
    )
    actions = ("reset_overrides", "pause_scopes", "resume_scopes")
    change_list_template = "tenantfair/admin/partition_list.html"
    change_form_template = "tenantfair/admin/partition_form.html"
    sortable_by = tuple(MEASURES)
    readonly_fields = ("scope", "cap", "scheduling", "oldest_wait", "held_by", *_TECHNICAL)

    # Permissions

    def has_override_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.override_cap"))

    def has_add_permission(self, request: HttpRequest) -> bool:
        return self.has_override_permission(request)

    def has_change_permission(self, request: HttpRequest, obj: Partition | None = None) -> bool:
        return self.has_override_permission(request)

    def has_view_permission(self, request: HttpRequest, obj: Partition | None = None) -> bool:
        return super().has_view_permission(request, obj) or self.has_override_permission(request)

    # Rows

    def key_of(self, object_id: str) -> str | None:
        return to_scope_key(object_id)

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> Partition:
        partition = super().get_object(request, object_id)
        attach_inspections([partition])
        return partition

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[Partition], search_term: str
    ) -> tuple[QuerySet[Partition], bool]:
        term = typed_tenant(search_term)
        if not term:
            return queryset, False
        matches = queryset.filter(scope_key__startswith=term)
        if matches.exists() or not to_scope_key(term):
            return matches, False
        return queryset.filter(scope_key__in=similar_tenants(term, using=current_alias())), False

    def finds(self, request: HttpRequest) -> bool:
        """Return whether a tenant id begins with the search term. A similar id does not count."""
        term = typed_tenant(request.GET[SEARCH_VAR])
        return "\0" not in term and self.get_queryset(request).filter(scope_key__startswith=term).exists()

    def tenant_to_add(self, request: HttpRequest) -> str | None:
        return "" if request.POST.get("tenantless") else super().tenant_to_add(request) or None

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[PartitionChangeList]:
        return PartitionChangeList

    def get_urls(self) -> list[URLPattern]:
        return [
            path("overview/", self.admin_site.admin_view(self.overview_view), name="tenantfair_overview"),
            batched_path(self, "<path:object_id>/remove/", partial(removal_view, self), "remove"),
            *super().get_urls(),
        ]

    def overview_view(self, request: HttpRequest) -> HttpResponse:
        """Show the dashboard at the URL that the overview had in 0.1.0."""
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied
        return render_dashboard(self, request)

    # Forms

    def get_fieldsets(self, request: HttpRequest, obj: Partition | None = None) -> Any:
        if obj is None:
            return [(None, {"fields": ("tenant", "tenantless", "max_active")})]
        editable = ("max_active", "expected_version") if self.has_change_permission(request, obj) else ()
        options = [
            option.name
            for option in SCHEDULING
            if editable and (option.kind != "tenant" or self._sees_group(request, obj))
        ]
        return [
            (None, {"fields": ("scope", "cap", *editable)}),
            (_("Scheduling"), {"fields": (*options, "scheduling", "held_by")}),
            (_("Technical details"), {"fields": _TECHNICAL, "classes": ("collapse",)}),
        ]

    def _sees_group(self, request: HttpRequest, obj: Partition) -> bool:
        return obj.group_key is None or self.get_queryset(request).filter(pk=obj.group_key).exists()

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Add links to the scope's parent or to its first members, as far as this user may see them."""
        obj = context["adminform"].form.instance
        keys = self.get_queryset(request).order_by("member_turn", "pk").values_list("pk", flat=True)
        if obj.group_key == obj.scope_key:
            # The index of a group has its members in the order of their turns, so a bounded part is sorted.
            members = sorted(keys.filter(group_key=obj.scope_key).exclude(pk=obj.scope_key)[:_MEMBERS_READ])
            context["members"] = [self._link(key) for key in members[:MAX_MEMBERS]]
            context["has_more_members"] = len(members) > MAX_MEMBERS
        elif obj.group_key is not None and self._sees_group(request, obj):
            context["group_parent"] = self._link(obj.group_key)
        if context.get("object_id") is not None:
            access = Access(self.admin_site, request)
            context["summary"] = _summary(access, obj)
            context["pause_action"] = self._pause_action(request, obj)
            context["removal_url"] = removal_url(self, request, obj.scope_key)
            context["history"] = tenant_history(access, obj.scope_key)
        return super().render_change_form(request, context, *args, **kwargs)

    def _pause_action(self, request: HttpRequest, obj: Partition) -> str:
        """Return the action that pauses or resumes the tenant; empty if this user has no such action."""
        action = "resume_scopes" if inspection_of(obj).paused else "pause_scopes"
        return action if action in self.get_actions(request) else ""

    def _tenant_url(self, scope_key: str) -> str:
        return self.url("change", quoted_id(scope_key))

    def _link(self, scope_key: str) -> dict[str, str]:
        return {"label": scope_label(scope_key), "url": self._tenant_url(scope_key)}

    def get_form(
        self, request: HttpRequest, obj: Partition | None = None, change: bool = False, **kwargs: Any
    ) -> type[ModelForm[Partition]]:
        kwargs["form"] = NewOverrideForm if obj is None else OverrideForm
        form: type[ModelForm[Partition]] = super().get_form(request, obj, change, **kwargs)
        if issubclass(form, (NewOverrideForm, OverrideForm)):
            form.visible = self.get_queryset(request)
        if issubclass(form, NewOverrideForm):
            form.change_url = self._tenant_url
        return form

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        named = self._named(object_id)
        context = {"original": named, "subtitle": str(named)}
        return super().change_view(request, object_id, form_url, {**context, **(extra_context or {})})

    def add_view(
        self, request: HttpRequest, form_url: str = "", extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        return super().add_view(request, form_url, {"title": _("Set an override"), **(extra_context or {})})

    def history_view(
        self, request: HttpRequest, object_id: str, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        named = self._named(object_id)
        context = {"object": named, "title": _("Change history: %s") % named, **(extra_context or {})}
        return super().history_view(request, object_id, context)

    def _named(self, object_id: str) -> _NamedScope:
        # `get_object()` refuses an invalid id before the page shows this name.
        return _NamedScope(self.key_of(unquote(object_id)) or "")

    # Saving

    def save_model(self, request: HttpRequest, obj: Partition, form: Any, change: bool) -> None:
        """Write the changes through `tenantfair.policy`, never by saving the row."""
        tenant, cap = to_tenant(obj.scope_key), form.cleaned_data["max_active"]
        version = form.cleaned_data["expected_version"]
        parent = form.cleaned_data["parent"] if change and "parent" in form.changed_options else None
        using = current_alias()
        # Check this before saving, because a parent counts as known once it has a member.
        new_parent = None if parent is None or is_known(parent, using=using) else parent
        with transaction.atomic(using=using):
            if change:
                # Save the options first: a change of parent must lock several partitions in key order.
                version = form.save_options(version)
            if "max_active" in form.changed_data and cap is None:
                version = policy.reset_override(tenant, expected_version=version, using=using).version
            elif "max_active" in form.changed_data:
                version = policy.put_override(tenant, cap, expected_version=version, using=using).version
            if not self.get_queryset(request).filter(pk=obj.scope_key).exists():
                raise PermissionDenied
        obj.max_active, obj.partition_version = cap, version
        attach_inspections([obj])
        if change and form.changed_options:
            self.message_user(request, _("The scheduling options were saved."), messages.SUCCESS)
        if new_parent is not None:
            text = _("The parent %s starts a new group.") % quoted(new_parent)
            self.warn_with_near_matches(request, text, new_parent)

    def warn_of_debt(self, request: HttpRequest, found: Inspection) -> None:
        """If the tenant is over its cap, warn that its admitted runs keep their slots."""
        if found.debt and found.cap is not None:
            holding = found.cap + found.debt
            text = ngettext(
                "Tenant %(tenant)s: %(runs)d run holds a slot and keeps it. No other run starts until the"
                " tenant is below its cap of %(cap)d.",
                "Tenant %(tenant)s: %(runs)d runs hold a slot and keep it. No other run starts until the"
                " tenant is below its cap of %(cap)d.",
                holding,
            )
            values = {"tenant": scope_label(found.scope_key), "runs": holding, "cap": found.cap}
            self.message_user(request, text % values, messages.WARNING)

    def warn_of_unknown_tenant(self, request: HttpRequest, scope_key: str) -> None:
        """Warn if no run has named the tenant, and suggest similar ones that this user may see."""
        if not scope_key or is_known(scope_key, using=current_alias()):
            return
        text = _("No run has named the tenant %s, so this override limits nothing yet.") % quoted(scope_key)
        self.warn_with_near_matches(request, text, scope_key)

    def construct_change_message(
        self, request: HttpRequest, form: Any, formsets: Any, add: bool = False
    ) -> Any:
        """Return the line for the log: every changed value before and after, and the version."""
        if add:
            return change_text(None, form.instance)
        options = ", ".join(
            f"{name.capitalize().replace('_', ' ')}: {form.initial[name]} -> {form.cleaned_data[name]}"
            for name in form.changed_options
        )
        if "max_active" in form.changed_data:
            return ", ".join(filter(None, [options, change_text(form.initial["max_active"], form.instance)]))
        return f"{options} (version {form.instance.partition_version})" if options else "No change."

    def log_addition(self, request: HttpRequest, obj: Partition, message: Any) -> LogEntry:
        return self.log_scope(request, obj, message, added=True)

    def log_change(self, request: HttpRequest, obj: Partition, message: Any) -> LogEntry:
        return self.log_scope(request, obj, message)

    def log_scope(
        self, request: HttpRequest, obj: Partition, message: str, *, added: bool = False
    ) -> LogEntry:
        """Log under the scope's object id, which is what Django's history page looks up."""
        object_id, label = to_object_id(obj.scope_key), scope_label(obj.scope_key)
        return self.log(request, obj, message, object_id=object_id, label=label, added=added)

    def response_add(
        self, request: HttpRequest, obj: Partition, post_url_continue: str | None = None
    ) -> HttpResponse:
        self._say_saved(request, obj)
        self.warn_of_unknown_tenant(request, obj.scope_key)
        if IS_POPUP_VAR in request.POST:
            return self._close_popup(request, obj)
        if "_addanother" in request.POST:
            return HttpResponseRedirect(request.get_full_path())
        return self._redirect(request, self._tenant_url(obj.scope_key))

    def response_change(self, request: HttpRequest, obj: Partition) -> HttpResponse:
        self._say_saved(request, obj)
        if IS_POPUP_VAR in request.POST:
            return self._close_popup(request, obj, action="change", new_value=obj.scope_key)
        if "_continue" in request.POST:
            return HttpResponseRedirect(request.get_full_path())
        if "_addanother" in request.POST:
            return self._redirect(request, self.url("add"))
        return self.response_post_save_change(request, obj)

    def _redirect(self, request: HttpRequest, url: str) -> HttpResponse:
        context: Any = {"preserved_filters": self.get_preserved_filters(request), "opts": self.opts}
        return HttpResponseRedirect(add_preserved_filters(context, url))

    def _close_popup(self, request: HttpRequest, obj: Partition, **change: str) -> HttpResponse:
        """Close the popup and pass the scope key to the form that opened it.

        Django's own response first builds an admin URL from the key, which fails for the empty key.
        """
        app = f"admin/{self.opts.app_label}"
        folders = (f"{app}/{self.opts.model_name}", app, "admin")
        templates = self.popup_response_template or [f"{folder}/popup_response.html" for folder in folders]
        chosen = json.dumps({"value": obj.scope_key, "obj": printable(str(obj)), **change})
        return TemplateResponse(request, templates, {"popup_response_data": chosen})

    def _say_saved(self, request: HttpRequest, obj: Partition) -> None:
        text = _("Tenant %(tenant)s: the cap override is %(cap)s.")
        values = {"tenant": scope_label(obj.scope_key), "cap": override_text(obj.max_active)}
        self.message_user(request, text % values, messages.SUCCESS)
        self.warn_of_debt(request, inspection_of(obj))

    # Actions

    @admin.action(permissions=["override"], description=gettext_lazy("Reset the override to the default cap"))
    def reset_overrides(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        """Ask for confirmation, then reset the chosen overrides that have not changed since."""
        return reset_after_confirmation(self, request, queryset)

    @admin.action(permissions=["override"], description=gettext_lazy("Pause the chosen tenants"))
    def pause_scopes(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        return set_paused(self, request, queryset, paused=True)

    @admin.action(permissions=["override"], description=gettext_lazy("Resume the chosen tenants"))
    def resume_scopes(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        return set_paused(self, request, queryset, paused=False)

    # Columns and fields

    @admin.display(description=gettext_lazy("select"))
    def action_checkbox(self, obj: Partition) -> SafeString:
        """Return a checkbox whose value is the object id. A browser would send an empty key as `on`."""
        label = _("Select this object for an action - %(tenant)s") % {"tenant": scope_label(obj.scope_key)}
        box = CheckboxInput({"class": "action-select", "aria-label": label}, lambda _value: False)
        return box.render(ACTION_CHECKBOX_NAME, to_object_id(obj.scope_key))

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: Partition) -> SafeString:
        label = format_html('<span class="tenantfair-scope">{}</span>', scope_label(obj.scope_key))
        inspection = inspection_of(obj)
        for applies, text in ((inspection.paused, _("paused")), (inspection.is_full, _("backlog full"))):
            if applies:
                label = format_html("{} {}", label, highlight(text))
        return label

    @admin.display(description=gettext_lazy("cap"))
    def cap(self, obj: Partition) -> SafeString:
        inspection = inspection_of(obj)
        source = _("override") if inspection.source == "override" else _("default")
        value = "-" if inspection.cap is None else inspection.cap
        return format_html('<span class="tenantfair-cap">{} <small>{}</small></span>', value, source)

    @admin.display(description=gettext_lazy("running"), ordering="pk")
    def running(self, obj: Partition) -> SafeString:
        inspection = inspection_of(obj)
        count = _linked(obj, inspection.admitted_claimed, "running")
        if not inspection.debt:
            return count
        return format_html("{} {}", count, highlight(_("over the cap")))

    @admin.display(description=gettext_lazy("waiting"), ordering="pk")
    def backlog(self, obj: Partition) -> SafeString:
        return _linked(obj, backlog_of(inspection_of(obj)), "due")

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
        return highlight(debt) if debt else "0"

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
        """Return the weight, rate, quota and group. The parent is not named: this user may not see it."""
        inspection = inspection_of(obj)
        rate = {"rate": inspection.rate, "burst": inspection.burst}
        parts = [
            (inspection.weight > 1 and inspection.parent is None, _("weight %d") % inspection.weight),
            (inspection.rate, _("%(rate)s, burst %(burst)s") % rate),
            (inspection.max_backlog, _("backlog quota %s") % number(inspection.max_backlog or 0)),
            (inspection.is_parent, _("parent")),
            (inspection.parent, _("member of a group")),
        ]
        return "; ".join(text for applies, text in parts if applies) or "-"

    @admin.display(description=gettext_lazy("held back by"))
    def held_by(self, obj: Partition) -> str | SafeString:
        inspection = inspection_of(obj)
        if inspection.held_by is None:
            return "-"
        if inspection.held_until is None:
            return str(WORDING[inspection.held_by].noun)
        return format_html("{} ({})", WORDING[inspection.held_by].noun, moment(inspection.held_until))

    @admin.display(description=gettext_lazy("parked"))
    def parked(self, obj: Partition) -> str:
        return _("yes") if inspection_of(obj).parked else _("no")


class PartitionAdmin(PartitionAdminMixin, ThemedModelAdmin):
    """The tenants on the default admin site."""


def _summary(access: Access, tenant: Partition) -> dict[str, Any]:
    """Return the tiles and links for a tenant from `get_object()`, as far as this user may use them."""
    links, key = Links(access), tenant.scope_key
    inspection = inspection_of(tenant)
    backlog = backlog_of(inspection)
    cap = [] if inspection.cap is None else [_("cap %s") % number(inspection.cap)]
    waited = [_("longest for %s") % duration(inspection.oldest_due_wait)] if backlog else []
    tiles = [
        Tile(_("running"), number(inspection.admitted_claimed), links.runs(tenant=key, state="running"), cap),
        Tile(_("waiting"), number(backlog), links.runs(tenant=key, state="due"), waited),
    ]
    if inspection.max_backlog is not None:
        notes = [_("backlog quota %s") % number(inspection.max_backlog)]
        notes += [_("enqueues are refused")] if inspection.is_full else []
        tiles.append(
            Tile(_("unfinished"), number(inspection.unfinished), "", notes, is_bad=inspection.is_full)
        )
    failed = Count(0)
    if access.may_view(Run):
        failed = count_failures(access, key)
        url = links.runs(tenant=key, state="failed")
        tiles.append(Tile(_("failed"), number(failed), url, is_bad=bool(failed)))
    others = {label: links.runs(tenant=key, state=state) for state, label in _OTHER_STATES.items()}
    return {
        "tiles": tiles,
        "other_states": [link(label, url) for label, url in others.items() if url],
        "runs_url": links.runs(tenant=key),
        "cancel_url": links.bulk("cancel", tenant=key, state="due") if backlog else "",
        "retry_url": links.bulk("retry", tenant=key, state="failed") if failed else "",
    }


def _linked(tenant: Partition, count: Count | int, state: str) -> SafeString:
    """Return a count, linked to the runs that it counts if the tenant is in a list."""
    links = vars(tenant).get("links")
    url = links.runs(tenant=tenant.scope_key, state=state) if links and count else ""
    return link(number(count), url)
