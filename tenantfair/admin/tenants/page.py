"""The admin for tenants, whose model is `Partition`: permissions, rows, forms and actions."""

from __future__ import annotations

from functools import partial
from typing import Any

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

from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.causes import cause_label
from tenantfair.admin.base.counts import DEPTH
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.links import to_object_id, to_scope_key
from tenantfair.admin.base.markup import badge, lazy_label
from tenantfair.admin.base.mixins import batched_path
from tenantfair.admin.base.pauses import queue_pause_notes
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.admin.dashboard.page import render_dashboard
from tenantfair.admin.history import tenant_history
from tenantfair.admin.tenants import changes
from tenantfair.admin.tenants.actions import removal_url, removal_view, sees_parent, tenant_url
from tenantfair.admin.tenants.columns import TECHNICAL, TenantColumnsMixin
from tenantfair.admin.tenants.forms import SINGLE_OPTIONS, NewOverrideForm, OverrideForm, has_hidden_members
from tenantfair.admin.tenants.listing import (
    MEASURES,
    CapFilter,
    LoadFilter,
    PartitionChangeList,
    attach_inspections,
)
from tenantfair.admin.tenants.queue_fields import queue_fields
from tenantfair.admin.tenants.saving import TenantSavingMixin
from tenantfair.admin.tenants.summary import group_links, summary
from tenantfair.models import Partition
from tenantfair.policy.similar import similar_tenants


class _NamedScope:
    """Stands in for a partition in Django's templates, which print its label and build URLs from `pk`."""

    # Themes read the model's names from the object of a page.
    _meta = Partition._meta

    def __init__(self, scope_key: str) -> None:
        self.pk = to_object_id(scope_key)
        self.label = lazy_label(scope_key)

    def __str__(self) -> str:
        return str(self.label)


class PartitionAdminMixin(TenantColumnsMixin, TenantSavingMixin):
    """Shows tenants, and edits their overrides and options with the permission `override_cap`.

    Nothing is deleted here, and a tenant is added only by setting an override for it.
    """

    is_keyed_by_tenant = True
    obeys_limits = False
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
    actions = ("set_overrides", "reset_overrides", "pause_scopes", "resume_scopes")
    change_list_template = "tenantfair/admin/partition_list.html"
    change_form_template = "tenantfair/admin/partition_form.html"
    sortable_by = tuple(MEASURES)
    readonly_fields = ("scope", "whole_id", "cap", "scheduling", "oldest_wait", "cause", *TECHNICAL)

    def has_override_permission(self, request: HttpRequest) -> bool:
        return request.user.has_perm("tenantfair.override_cap") and self._is_open(request)

    def has_add_permission(self, request: HttpRequest) -> bool:
        return self.has_override_permission(request)

    def has_change_permission(self, request: HttpRequest, obj: Partition | None = None) -> bool:
        is_shared = isinstance(obj, Partition) and has_hidden_members(obj, self.get_queryset(request))
        return self.has_override_permission(request) and not is_shared

    def has_view_permission(self, request: HttpRequest, obj: Partition | None = None) -> bool:
        return super().has_view_permission(request, obj) or self.has_override_permission(request)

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
        matches = _starting_with(term, queryset)
        if found := names.search(term):
            # As one list of keys, because an OR would make the database walk through all tenants.
            found = [*found, *matches.order_by("pk").values_list("pk", flat=True)[: DEPTH + 1]]
            matches = queryset.filter(scope_key__in=found)
        if matches.exists() or not to_scope_key(term):
            return matches, False
        return queryset.filter(scope_key__in=similar_tenants(term, using=current_alias())), False

    def finds(self, request: HttpRequest) -> bool:
        """Return whether the search finds a tenant by its id or name. A similar id does not count."""
        term, tenants = typed_tenant(request.GET[SEARCH_VAR]), self.get_queryset(request)
        return "\0" not in term and (
            _starting_with(term, tenants).exists()
            or tenants.filter(scope_key__in=names.search(term)).exists()
        )

    def get_list_display(self, request: HttpRequest) -> Any:
        columns, rows = super().get_list_display(request), names.tenant_rows()
        # At the end, because a URL names the sorted column by its position.
        return [*columns, "row_link"] if rows and rows.is_registered else columns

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
        """Show the dashboard, also on an admin site that has registered only the tenants."""
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied
        return render_dashboard(self, request)

    def get_fieldsets(self, request: HttpRequest, obj: Partition | None = None) -> Any:
        if obj is None:
            return [(None, {"fields": ("tenant", "tenantless", "max_active")})]
        editable: tuple[str, ...] = ()
        if self.has_change_permission(request, obj):
            editable = ("max_active", *queue_fields(request, obj), "expected_version")
        visible = self.get_queryset(request)
        has_parents = not visible.query.has_filters() or visible.exclude(pk=obj.scope_key).exists()
        may_regroup = editable and has_parents and sees_parent(self, request, obj.group_key)
        options = [
            each.name for each in SINGLE_OPTIONS if (may_regroup if each.kind == "tenant" else editable)
        ]
        # The place in the order of turns tells how many other tenants there are.
        is_limited = Access(self.admin_site, request).is_limited
        technical = [name for name in TECHNICAL if not (is_limited and name == "ring_position")]
        identity = ("scope", "whole_id") if obj.scope_key and names.tenant_rows() else ("scope",)
        return [
            (None, {"fields": (*identity, "cap", *editable)}),
            (_("Scheduling"), {"fields": (*options, "scheduling", "cause")}),
            (_("Technical details"), {"fields": technical, "classes": ("collapse",)}),
        ]

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        if context.get("object_id") is not None:
            access, obj = Access(self.admin_site, request), context["adminform"].form.instance
            context |= group_links(self, request, obj)
            context["summary"] = summary(access, obj)
            context["queue_pauses"] = queue_pause_notes(access, obj)
            context["may_pause_in_queue"] = obj.group_key != obj.scope_key
            context["has_hidden_members"] = has_hidden_members(obj, self.get_queryset(request))
            context["removal_url"] = removal_url(self, request, obj.scope_key)
            context["history"] = tenant_history(access, obj.scope_key)
            if (rows := names.tenant_rows()) and (name := names.name_of(obj.scope_key)) and name.url:
                context["row"] = {"label": rows.page.opts.verbose_name, "url": name.url}
            context["show_save_and_add_another"] = False
        response = super().render_change_form(request, context, *args, **kwargs)
        # The fields are rendered later, so the cause can still be taken from the page's explanation.
        if (why := context.get("explanation")) and (label := cause_label(why.reason, why.limited_by)):
            vars(obj)["cause"] = badge(why.reason, label)
        return response

    def get_form(
        self, request: HttpRequest, obj: Partition | None = None, change: bool = False, **kwargs: Any
    ) -> type[ModelForm[Partition]]:
        if obj is None:
            kwargs["form"] = NewOverrideForm
        else:
            kwargs["form"] = type("OverrideForm", (OverrideForm,), {**queue_fields(request, obj)})
        form: type[ModelForm[Partition]] = super().get_form(request, obj, change, **kwargs)
        if issubclass(form, (NewOverrideForm, OverrideForm)):
            form.visible = self.get_queryset(request)
        if issubclass(form, NewOverrideForm):
            form.change_url = partial(tenant_url, self)
        return form

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        named = self._named(object_id)
        context = {"original": named, "subtitle": named.label}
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

    def response_action(self, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse | None:
        """Pause the ticked tenants if Enter was pressed in a field of the pause, with no action chosen."""
        post = request.POST.copy()
        if not any(post.getlist("action")) and (post.get("pause_for") or post.get("reason")):
            post["action"], post["index"] = "pause_scopes", "0"
            request.POST = post  # type: ignore[assignment]  # the property is settable
        return super().response_action(request, *args, **kwargs)

    @admin.action(permissions=["override"], description=gettext_lazy("Set a cap"))
    def set_overrides(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        return changes.SetCap(self, request).apply(queryset)

    @admin.action(permissions=["override"], description=gettext_lazy("Reset the override to the default cap"))
    def reset_overrides(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        return changes.ResetCap(self, request).apply(queryset)

    @admin.action(permissions=["override"], description=gettext_lazy("Pause the chosen tenants"))
    def pause_scopes(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        return changes.Pause(self, request).apply(queryset)

    @admin.action(permissions=["override"], description=gettext_lazy("Resume the chosen tenants"))
    def resume_scopes(self, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse | None:
        return changes.Resume(self, request).apply(queryset)


class PartitionAdmin(PartitionAdminMixin, ThemedModelAdmin):
    """The tenants on the default admin site."""


def _starting_with(term: str, tenants: QuerySet[Partition]) -> QuerySet[Partition]:
    """Return the tenants whose ids start with `term`, or else with it in another case.

    It tries one spelling at a time, because `istartswith` cannot use the index.
    """
    spellings = dict.fromkeys([term, term.lower(), term.upper(), term.capitalize()])
    found = [tenants.filter(scope_key__startswith=each) for each in spellings]
    return next((each for each in found[:-1] if each.exists()), found[-1])
