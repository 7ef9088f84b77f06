"""The admin for partitions: each scope's cap, counts, ring position and options."""

from __future__ import annotations

import json
from typing import Any, Final

from django.contrib import admin, messages
from django.contrib.admin.models import LogEntry
from django.contrib.admin.options import IS_POPUP_VAR
from django.contrib.admin.templatetags.admin_urls import add_preserved_filters
from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied
from django.db import transaction
from django.db.models import QuerySet
from django.forms import ModelForm
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.urls import URLPattern, path
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair import policy
from tenantfair.admin.access import Access
from tenantfair.admin.fields import typed_tenant
from tenantfair.admin.history import tenant_history
from tenantfair.admin.mixins import BoundedAdminMixin, CompareAndSetMixin
from tenantfair.admin.object_ids import Named, quoted_id, scope_label, to_object_id, to_scope_key, to_tenant
from tenantfair.admin.option_forms import OPTIONS
from tenantfair.admin.overview import overview
from tenantfair.admin.partition_columns import COLUMNS, PartitionColumns
from tenantfair.admin.partition_forms import NewOverrideForm, OverrideForm, change_text, override_text
from tenantfair.admin.partition_list import (
    CapFilter,
    LoadFilter,
    PartitionChangeList,
    attach_inspections,
    inspection_of,
)
from tenantfair.admin.pauses import set_paused
from tenantfair.admin.resets import confirm_reset, reset_scopes
from tenantfair.admin.theme import ThemedModelAdmin
from tenantfair.conf import get_settings
from tenantfair.display import printable, quoted
from tenantfair.models import Partition, Run
from tenantfair.policy import Inspection
from tenantfair.policy.similar import is_known, similar_tenants

MEMBERS_SHOWN: Final = 50


class PartitionAdminMixin(PartitionColumns, CompareAndSetMixin[Partition], BoundedAdminMixin[Partition]):
    """Shows scopes, and edits their overrides and options with the permission `override_cap`.

    Nothing is deleted here, and a partition is added only by setting an override for its scope.
    """

    list_display = COLUMNS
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
    readonly_fields = (*COLUMNS, "parked")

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
        found = super().get_object(request, object_id)
        attach_inspections([found])
        return found

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[Partition], search_term: str
    ) -> tuple[QuerySet[Partition], bool]:
        term = typed_tenant(search_term)
        if not term:
            return queryset, False
        found = queryset.filter(scope_key__startswith=term)
        if found.exists() or not to_scope_key(term):
            return found, False
        return queryset.filter(scope_key__in=similar_tenants(term)), False

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[PartitionChangeList]:
        return PartitionChangeList

    def get_urls(self) -> list[URLPattern]:
        view = self.admin_site.admin_view(self.overview_view)
        return [path("overview/", view, name="tenantfair_overview"), *super().get_urls()]

    def overview_view(self, request: HttpRequest) -> HttpResponse:
        """Show the domain at a glance, within what `get_queryset` lets this person see."""
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied
        return overview(self, request)

    # Forms

    def get_fieldsets(self, request: HttpRequest, obj: Partition | None = None) -> Any:
        if obj is None:
            return [(None, {"fields": ("tenant", "tenantless", "max_active")})]
        editable = ("max_active", "expected_version") if self.has_change_permission(request, obj) else ()
        options = [
            name for name in OPTIONS if editable and (name != "parent" or self._sees_group(request, obj))
        ]
        return [
            (None, {"fields": ("scope", "cap", *editable)}),
            (_("Scheduling"), {"fields": (*options, "scheduling", "held_by", "parked")}),
            (_("Admission"), {"fields": ("queued", "admitted_ready", "admitted_claimed", "debt")}),
            (_("Work"), {"fields": ("unfinished", "oldest_wait", "ring_position", "grants")}),
        ]

    def _sees_group(self, request: HttpRequest, obj: Partition) -> bool:
        return obj.group_key is None or self.get_queryset(request).filter(pk=obj.group_key).exists()

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Add links to the scope's parent or to its first members, as far as this person may see them."""
        obj = context["adminform"].form.instance
        keys = self.get_queryset(request).order_by("scope_key").values_list("scope_key", flat=True)
        if obj.group_key == obj.scope_key:
            members = list(
                keys.filter(group_key=obj.scope_key).exclude(pk=obj.scope_key)[: MEMBERS_SHOWN + 1]
            )
            context["members"] = [self._link(key) for key in members[:MEMBERS_SHOWN]]
            context["has_more_members"] = len(members) > MEMBERS_SHOWN
        elif obj.group_key is not None and self._sees_group(request, obj):
            context["group_parent"] = self._link(obj.group_key)
        if context.get("object_id") is not None:
            context["history"] = tenant_history(Access(self.admin_site, request), obj.scope_key)
        return super().render_change_form(request, context, *args, **kwargs)

    def _link(self, scope_key: str) -> dict[str, str]:
        return {"label": scope_label(scope_key), "url": self.url("change", quoted_id(scope_key))}

    def get_form(
        self, request: HttpRequest, obj: Partition | None = None, change: bool = False, **kwargs: Any
    ) -> type[ModelForm[Partition]]:
        kwargs["form"] = NewOverrideForm if obj is None else OverrideForm
        form: type[ModelForm[Partition]] = super().get_form(request, obj, change, **kwargs)
        if issubclass(form, (NewOverrideForm, OverrideForm)):
            form.visible = self.get_queryset(request)
        if issubclass(form, NewOverrideForm):
            form.change_url = lambda scope_key: self.url("change", quoted_id(scope_key))
        return form

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        named = self._named(object_id)
        runs_url = self.link_to(request, Run, "tenantfair_run_changelist")
        context = {"original": named, "subtitle": str(named), "runs_url": runs_url}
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

    def _named(self, object_id: str) -> Named:
        # What names no scope is refused by get_object, before this name is used.
        return Named(self.key_of(unquote(object_id)) or "")

    # Writes

    def save_model(self, request: HttpRequest, obj: Partition, form: Any, change: bool) -> None:
        """Write the changes through `tenantfair.policy`, never by saving the row."""
        tenant, cap = to_tenant(obj.scope_key), form.cleaned_data["max_active"]
        version = form.cleaned_data["expected_version"]
        parent = form.cleaned_data["parent"] if change and "parent" in form.changed_options else None
        # Asked first: a parent with a member counts as known.
        new_parent = None if parent is None or is_known(parent) else parent
        with transaction.atomic(using=get_settings().database):
            if change:
                # First, because a change of the parent locks several partitions in the order of their keys.
                version = form.save_options(version)
            if "max_active" in form.changed_data and cap is None:
                version = policy.reset_override(tenant, expected_version=version).version
            elif "max_active" in form.changed_data:
                version = policy.put_override(tenant, cap, expected_version=version).version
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
        """Warn that a cap below the admitted count stops no run."""
        if found.debt and found.cap is not None:
            keep = found.cap + found.debt
            self.message_user(
                request,
                ngettext(
                    "Scope %(scope)s: %(keep)d admitted run keeps running.",
                    "Scope %(scope)s: %(keep)d admitted runs keep running.",
                    keep,
                )
                % {"scope": scope_label(found.scope_key), "keep": keep}
                + " "
                + _("The cap is %(cap)d, the debt %(debt)d: nothing more is admitted until it is worked off.")
                % {"cap": found.cap, "debt": found.debt},
                messages.WARNING,
            )

    def warn_of_unknown_tenant(self, request: HttpRequest, scope_key: str) -> None:
        """Warn if no run has named the tenant, and suggest similar ones that this person may see."""
        if not scope_key or is_known(scope_key):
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
            f"{name.capitalize()}: {form.initial[name]} -> {form.cleaned_data[name]}"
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
        """Log under the scope's object id, by which the history page finds it."""
        return self.log(
            request,
            obj,
            message,
            object_id=to_object_id(obj.scope_key),
            label=scope_label(obj.scope_key),
            added=added,
        )

    def response_add(
        self, request: HttpRequest, obj: Partition, post_url_continue: str | None = None
    ) -> HttpResponse:
        self._say_saved(request, obj)
        self.warn_of_unknown_tenant(request, obj.scope_key)
        if IS_POPUP_VAR in request.POST:
            return self._close_popup(request, obj)
        if "_addanother" in request.POST:
            return HttpResponseRedirect(request.get_full_path())
        return self._redirect(request, self.url("change", quoted_id(obj.scope_key)))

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
        context: dict[str, Any] = {
            "preserved_filters": self.get_preserved_filters(request),
            "opts": self.opts,
        }
        return HttpResponseRedirect(add_preserved_filters(context, url))

    def _close_popup(self, request: HttpRequest, obj: Partition, **change: str) -> HttpResponse:
        """Close the window and hand the scope to the form that opened it.

        Django's own answer makes an admin URL of the key first, and the tenantless scope's key is empty.
        """
        folder = f"admin/{self.opts.app_label}"
        return TemplateResponse(
            request,
            self.popup_response_template
            or [
                f"{folder}/{self.opts.model_name}/popup_response.html",
                f"{folder}/popup_response.html",
                "admin/popup_response.html",
            ],
            {
                "popup_response_data": json.dumps(
                    {"value": obj.scope_key, "obj": printable(str(obj)), **change}
                )
            },
        )

    def _say_saved(self, request: HttpRequest, obj: Partition) -> None:
        self.message_user(
            request,
            _("Scope %(scope)s: the cap override is %(cap)s.")
            % {"scope": scope_label(obj.scope_key), "cap": override_text(obj.max_active)},
            messages.SUCCESS,
        )
        self.warn_of_debt(request, inspection_of(obj))

    @admin.action(permissions=["override"], description=gettext_lazy("Reset the override to the default cap"))
    def reset_overrides(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        """Ask for confirmation, then reset the chosen overrides that have not changed since."""
        if request.POST.get("post") != "yes":
            return confirm_reset(self, request, queryset)
        reset_scopes(self, request, queryset)
        return None

    @admin.action(permissions=["override"], description=gettext_lazy("Pause the chosen scopes"))
    def pause_scopes(self, request: HttpRequest, queryset: QuerySet[Partition]) -> None:
        set_paused(self, request, queryset, paused=True)

    @admin.action(permissions=["override"], description=gettext_lazy("Resume the chosen scopes"))
    def resume_scopes(self, request: HttpRequest, queryset: QuerySet[Partition]) -> None:
        set_paused(self, request, queryset, paused=False)


class PartitionAdmin(PartitionAdminMixin, ThemedModelAdmin):
    """The partitions on the default admin site."""
