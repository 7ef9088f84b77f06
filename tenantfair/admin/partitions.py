"""The admin for tenants, whose model is `Partition`: their caps, counts and options."""

from __future__ import annotations

from typing import Any, Final

from django.contrib import admin
from django.contrib.admin.utils import unquote
from django.contrib.admin.views.main import SEARCH_VAR
from django.core.exceptions import PermissionDenied
from django.db.models import QuerySet
from django.forms import ModelForm
from django.http import HttpRequest, HttpResponse
from django.urls import URLPattern, path
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.access import Access
from tenantfair.admin.dashboard import render_dashboard
from tenantfair.admin.fields import typed_tenant
from tenantfair.admin.history import tenant_history
from tenantfair.admin.mixins import CompareAndSetMixin
from tenantfair.admin.object_ids import Named, quoted_id, scope_label, to_scope_key
from tenantfair.admin.option_forms import OPTIONS
from tenantfair.admin.partition_columns import COLUMNS, TECHNICAL, PartitionColumns
from tenantfair.admin.partition_forms import NewOverrideForm, OverrideForm
from tenantfair.admin.partition_list import (
    MEASURES,
    CapFilter,
    LoadFilter,
    PartitionChangeList,
    attach_inspections,
    inspection_of,
)
from tenantfair.admin.partition_saving import PartitionSaving
from tenantfair.admin.partition_summary import summary
from tenantfair.admin.pauses import set_paused
from tenantfair.admin.resets import confirm_reset, reset_scopes
from tenantfair.admin.shown import shown_database
from tenantfair.admin.tenant_removal import removal_pattern, removal_url
from tenantfair.admin.theme import ThemedModelAdmin
from tenantfair.models import Partition
from tenantfair.policy.similar import similar_tenants

MEMBERS_SHOWN: Final = 50


class PartitionAdminMixin(PartitionColumns, CompareAndSetMixin[Partition], PartitionSaving):
    """Shows tenants, and edits their overrides and options with the permission `override_cap`.

    Nothing is deleted here, and a tenant is added only by setting an override for it.
    """

    is_keyed_by_tenant = True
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
    sortable_by = tuple(MEASURES)
    readonly_fields = ("scope", "cap", "scheduling", "oldest_wait", "held_by", *TECHNICAL)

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
        return queryset.filter(scope_key__in=similar_tenants(term, using=shown_database())), False

    def finds(self, request: HttpRequest) -> bool:
        """Return whether a tenant id begins with the search term. A similar id does not count."""
        term = typed_tenant(request.GET[SEARCH_VAR])
        return "\0" not in term and self.get_queryset(request).filter(scope_key__startswith=term).exists()

    def tenant_to_add(self, request: HttpRequest) -> str | None:
        return "" if request.POST.get("tenantless") else super().tenant_to_add(request) or None

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[PartitionChangeList]:
        return PartitionChangeList

    def get_urls(self) -> list[URLPattern]:
        view = self.admin_site.admin_view(self.overview_view)
        return [
            path("overview/", view, name="tenantfair_overview"),
            removal_pattern(self),
            *super().get_urls(),
        ]

    def overview_view(self, request: HttpRequest) -> HttpResponse:
        """Show the dashboard at the address that the overview had in 0.1.0."""
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied
        return render_dashboard(self, request)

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
            (_("Scheduling"), {"fields": (*options, "scheduling", "held_by")}),
            (_("Technical details"), {"fields": TECHNICAL, "classes": ("collapse",)}),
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
            context["summary"] = summary(Access(self.admin_site, request), obj)
            context["pause_action"] = self._pause_action(request, obj)
            context["removal_url"] = removal_url(self, request, obj.scope_key)
            context["history"] = tenant_history(Access(self.admin_site, request), obj.scope_key)
        return super().render_change_form(request, context, *args, **kwargs)

    def _pause_action(self, request: HttpRequest, obj: Partition) -> str:
        """Return the action that pauses or resumes the tenant; empty if this user has no such action."""
        action = "resume_scopes" if inspection_of(obj).paused else "pause_scopes"
        return action if action in self.get_actions(request) else ""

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

    def _named(self, object_id: str) -> Named:
        # What names no scope is refused by get_object, before this name is used.
        return Named(self.key_of(unquote(object_id)) or "")

    # Actions

    @admin.action(permissions=["override"], description=gettext_lazy("Reset the override to the default cap"))
    def reset_overrides(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        """Ask for confirmation, then reset the chosen overrides that have not changed since."""
        if request.POST.get("post") != "yes":
            return confirm_reset(self, request, queryset)
        reset_scopes(self, request, queryset)
        return None

    @admin.action(permissions=["override"], description=gettext_lazy("Pause the chosen tenants"))
    def pause_scopes(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        return set_paused(self, request, queryset, paused=True)

    @admin.action(permissions=["override"], description=gettext_lazy("Resume the chosen tenants"))
    def resume_scopes(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        return set_paused(self, request, queryset, paused=False)


class PartitionAdmin(PartitionAdminMixin, ThemedModelAdmin):
    """The partitions on the default admin site."""
