"""The dashboard's entry in the admin, and the view that puts its parts together."""

from __future__ import annotations

from typing import Any, Final
from urllib.parse import urlencode

from django import forms
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern, path
from django.utils.translation import gettext as _

from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access, unless_denied
from tenantfair.admin.base.databases import has_many_databases, url_name
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.links import Links, to_scope_key
from tenantfair.admin.base.mixins import BoundedAdminMixin, ReadOnlyAdminMixin, require_tables
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.admin.dashboard import charts, tables
from tenantfair.admin.dashboard.summary import Parts, alerts_and_tiles, all_databases, policy_alerts
from tenantfair.admin.runs.filters import PERIOD_LABELS
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Dashboard, Partition, PeriodicTask, Queue, Run, Task
from tenantfair.monitoring import Figures
from tenantfair.monitoring.activity import Period

# The seconds between two reloads of a page that was opened with `?refresh`.
REFRESH_SECONDS: Final = 15


class DashboardAdminMixin(ReadOnlyAdminMixin[Dashboard]):
    """The dashboard, for staff who have `view_dashboard` or may view tenants.

    It shows tenants and runs only as far as the site's admin classes of those models do.
    """

    def has_view_permission(self, request: HttpRequest, obj: Dashboard | None = None) -> bool:
        sees_tenants = Access(self.admin_site, request).may_view(Partition)
        return sees_tenants or bool(request.user.has_perm("tenantfair.view_dashboard"))

    def has_module_permission(self, request: HttpRequest) -> bool:
        return super().has_module_permission(request) and self.has_view_permission(request)

    def get_urls(self) -> list[URLPattern]:
        view = self.admin_site.admin_view(self.changelist_view)
        return [path("", view, name=url_name(self.model, "changelist"))]

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        if not self.has_view_permission(request):
            raise PermissionDenied
        return render_dashboard(self, request, extra_context)


class DashboardAdmin(DashboardAdminMixin, ThemedModelAdmin):
    """The dashboard on the default admin site."""


def render_dashboard(
    page: BoundedAdminMixin[Any], request: HttpRequest, extra_context: dict[str, Any] | None = None
) -> HttpResponse:
    """Return the dashboard, or redirect to the tenant in `?tenant=`. The caller checks the permission."""
    require_tables()
    access = Access(page.admin_site, request)
    if "tenant" in request.GET and (url := _find_tenant(access, request.GET["tenant"])):
        return HttpResponseRedirect(url)
    period: Period = "day" if request.GET.get("period") == "day" else "hour"
    refreshing = "refresh" in request.GET
    context: Parts = {
        "title": _("Dashboard"),
        "media": page.media + forms.Media(css={"all": ["tenantfair/dashboard.css"]}),
        "period": period,
        "periods": PERIOD_LABELS,
        "period_label": PERIOD_LABELS[period],
        "refreshing": refreshing,
        "refresh_seconds": REFRESH_SECONDS,
        "finds_tenants": has_tenants() and access.may_view(Partition),
        "pages": [
            (model._meta.verbose_name_plural, url)
            for model in (Task, Queue, PeriodicTask)
            if (url := Links(access).page(model))
        ],
        "finds_names": names.is_searchable(),
    }
    with names.postponed():
        context |= _parts(access, period) | (extra_context or {})
        if has_many_databases():
            url = f"{request.path}?{request.GET.urlencode()}"
            context |= all_databases(context, lambda: _summary(Access(page.admin_site, request)), url)
    if names.tenant_rows():
        context["alerts"] = [alert._make(map(names.filled, alert)) for alert in context["alerts"]]
    response = page.render_page(request, "dashboard.html", context)
    if refreshing:
        response.headers["Refresh"] = str(REFRESH_SECONDS)
    return response


def _find_tenant(access: Access, typed: str) -> str:
    """Return the URL of a tenant's page, or of a search for it if no visible tenant has that id."""
    links, scope_key = Links(access), to_scope_key(typed_tenant(typed))
    if scope_key is not None and access.tenants.filter(pk=scope_key).exists():
        return links.tenant_page(scope_key)
    return links.page(Partition, query=urlencode({"q": typed}))


def _parts(access: Access, period: Period) -> Parts:
    """Read the parts that this user may see."""
    links, figures = Links(access), _read(access)
    with Database(access.using).snapshot(), index_scans_only(access.using):
        parts: Parts = {"alerts": policy_alerts(links), "is_denied": True}
        if access.may_view(Run):
            parts["longest_runs"] = tables.longest_runs(figures, links)
        with unless_denied(access.using):
            monitored = _monitored_parts(figures, links, period)
            parts |= monitored | {"alerts": monitored["alerts"] + parts["alerts"], "is_denied": False}
    return parts


def _summary(access: Access) -> Parts:
    """Read the alerts and the totals alone, for a database that the page does not show."""
    links = Links(access)
    with Database(access.using).snapshot(), index_scans_only(access.using):
        parts = alerts_and_tiles(_read(access), links)
        return parts | {"alerts": parts["alerts"] + policy_alerts(links)}


def _read(access: Access) -> Figures:
    if access.is_limited:
        return Figures(access.using, access.unhidden_tenants, access.unhidden_runs)
    return Figures(access.using)


def _monitored_parts(figures: Figures, links: Links, period: Period) -> Parts:
    """Read the parts that need privileges on the monitoring tables."""
    access = links.access
    parts = alerts_and_tiles(figures, links)
    if not access.is_limited:
        parts["activity"] = charts.activity(figures, links, period)
    if has_tenants() and access.may_view(Partition):
        parts |= {
            "waits": tables.waits(figures, links),
            "shares": tables.shares(figures, links),
            "is_sampled": not figures.is_complete,
        }
    if access.may_view(Run):
        parts["failures"] = tables.failures(figures, links, period)
    return parts
