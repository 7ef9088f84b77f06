"""Leaves tenants out of every page of a project that has none.

It finds the tenant's column, field and filter by their usual names. A template with a table of its own asks
for `has_tenants`. The tenants' own pages keep their addresses, but nothing links to them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final

from django.http import HttpRequest, HttpResponse
from django.utils.translation import gettext as _

from tenantfair.admin.base.databases import M, ModelAdmin
from tenantfair.conf import get_settings

if TYPE_CHECKING:
    from django.utils.functional import _StrOrPromise


_NAMES: Final = ("scope", "tenant", "tenant_link")


def has_tenants() -> bool:
    return get_settings().has_tenants


def page_context(context: dict[str, Any]) -> dict[str, Any]:
    """Return a page's context with `has_tenants`. Without any, its table and its facts lose the tenant."""
    if has_tenants():
        return {**context, "has_tenants": True}
    shown, label = {**context, "has_tenants": False}, _("tenant")
    if label in (columns := list(context.get("columns", ()))):
        kept = [index for index, column in enumerate(columns) if column != label]
        shown["columns"] = [columns[index] for index in kept]
        shown["rows"] = [{**row, "cells": [row["cells"][index] for index in kept]} for row in context["rows"]]
    if "facts" in context:
        shown["facts"] = [fact for fact in context["facts"] if fact[0] != label]
    return shown


def _shown(parts: Iterable[Any]) -> list[Any]:
    return [part for part in parts if getattr(part, "parameter_name", part) not in _NAMES]


class TenancyMixin(ModelAdmin[M]):
    """Drops the tenant's column, filter and field."""

    # Replaces a `search_help_text` that speaks of tenants.
    search_help_without_tenants: _StrOrPromise | None = None

    def get_list_display(self, request: HttpRequest) -> Any:
        columns = super().get_list_display(request)
        return columns if has_tenants() else list(_shown(columns))

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        changelist: Any = super().get_changelist_instance(request)
        if not has_tenants():
            # Only hidden, because the filter also reads its parameter, which links still carry.
            changelist.filter_specs = _shown(changelist.filter_specs)
            changelist.search_help_text = self.search_help_without_tenants or self.search_help_text
        return changelist

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        return super().changelist_view(request, page_context(extra_context or {}))

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        if not has_tenants() and not getattr(self, "is_keyed_by_tenant", False):
            form = context["adminform"]
            form.fieldsets = [
                (name, {**each, "fields": _shown(each["fields"])}) for name, each in form.fieldsets
            ]
        return super().render_change_form(request, page_context(context), *args, **kwargs)
