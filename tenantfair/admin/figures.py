"""Numbers for the dashboard and the tenants' pages, and the links that this member of staff may follow."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple, Unpack

from django.contrib.admin import ModelAdmin
from django.db.models import Model
from django.urls import NoReverseMatch, reverse
from django.utils.formats import number_format
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext_lazy as _

from tenantfair.admin import run_slices
from tenantfair.admin.access import Access
from tenantfair.admin.object_ids import quoted_id, scope_label
from tenantfair.admin.run_filters import RunFilters
from tenantfair.admin.run_links import Filters, bulk_url, runs_url
from tenantfair.admin.shown import with_database
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Partition, Run
from tenantfair.monitoring import Count
from tenantfair.monitoring.figures import LIVE_ROWS
from tenantfair.monitoring.loads import Cause

CAUSE_LABELS: Final = {
    "paused": _("paused"),
    "at_cap": _("at its cap"),
    "rate_limited": _("rate limited"),
    "no_worker": _("no worker"),
    "workers_full": _("workers full"),
    "awaiting_turn": _("awaiting its turn"),
}


class Tile(NamedTuple):
    """A large number that leads to what it counts, with lines of detail."""

    label: str
    value: str
    url: str = ""
    details: Sequence[str] = ()
    is_bad: bool = False


def number(count: Count | int) -> str:
    """Return a count with the reader's thousands separator, marked if it is a lower bound or an estimate."""
    digits = number_format(int(count), use_l10n=True, force_grouping=True)
    return str(count).replace(str(int(count)), digits)


def total(*counts: Count) -> Count:
    """Return the sum, which is exact only if every part is."""
    kind = next((count.kind for count in counts if not count.is_exact), None)
    return Count(sum(map(int, counts)), kind or "exact")


def link(text: object, url: str) -> SafeString:
    """Return `text` as a link, or as plain text if `url` is empty."""
    return format_html('<a href="{}">{}</a>', url, text) if url else format_html("{}", text)


def cause_badge(cause: Cause) -> SafeString:
    """Return the cause of a wait in words, with a class for its colour."""
    return format_html('<span class="tenantfair-state tenantfair-{}">{}</span>', cause, CAUSE_LABELS[cause])


def count_failures(access: Access, scope_key: str | None = None) -> Count:
    """Count the visible failed and poisoned runs, of one tenant or of all, up to a limit."""
    failures = run_slices.failures(access.runs, RunFilters(scope_key=scope_key))
    with index_scans_only(access.using):
        found = failures.values("pk")[:LIVE_ROWS].count()
    return Count(found, "exact" if found < LIVE_ROWS else "at_least")


class Links:
    """Builds addresses on the request's site. One is empty if its page is missing or not permitted."""

    def __init__(self, access: Access) -> None:
        self.site = access.site
        self.request = access.request

    def admin_of(self, model: type[Model]) -> ModelAdmin[Any] | None:
        """Return the model's admin if this user may view its pages."""
        page = self.site.get_model_admin(model) if self.site.is_registered(model) else None
        return page if page and page.has_view_or_change_permission(self.request) else None

    def page(self, model: type[Model], view: str = "changelist", *args: object, query: str = "") -> str:
        """Return the address of one of a model's views."""
        if self.admin_of(model) is None:
            return ""
        try:
            path = reverse(f"{self.site.name}:tenantfair_{model._meta.model_name}_{view}", args=args)
        except NoReverseMatch:
            return ""
        return with_database(f"{path}?{query}" if query else path)

    def runs(self, **filters: Unpack[Filters]) -> str:
        """Return the address of the runs that match."""
        return runs_url(self.site, **filters) if self.admin_of(Run) else ""

    def bulk(self, action: Literal["cancel", "retry"], **filters: Unpack[Filters]) -> str:
        """Return the address of the confirmation for all runs that match."""
        is_allowed = getattr(self.admin_of(Run), f"has_{action}_permission", None)
        return bulk_url(self.site, action, **filters) if is_allowed and is_allowed(self.request) else ""

    def tenant(self, scope_key: str) -> SafeString:
        """Return the tenant's name, linked to its page."""
        return link(scope_label(scope_key), self.page(Partition, "change", quoted_id(scope_key)))

    def tenants_by(self, column: str) -> str:
        """Return the address of the list of tenants, sorted by one of its columns."""
        page = self.admin_of(Partition)
        columns = [] if page is None else list(page.get_list_display(self.request))
        if page is None or column not in columns:
            return self.page(Partition)
        # The list has a column of checkboxes in front if the user has any action.
        position = columns.index(column) + bool(page.get_actions(self.request))
        return self.page(Partition, query=f"o={position}")
