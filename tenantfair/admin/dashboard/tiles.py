"""The row of totals."""

from __future__ import annotations

from collections.abc import Iterable

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair.admin.access import Access
from tenantfair.admin.figures import Links, Tile, count_failures, link, number, total
from tenantfair.admin.markup import duration
from tenantfair.models import Lease, Partition, Run, WorkerStatus
from tenantfair.monitoring import Count, Figures


def of_domain(figures: Figures, links: Links) -> list[Tile]:
    """Return the totals of the whole domain."""
    totals = figures.totals
    poisoned = link(_("%s poisoned") % number(totals.poisoned), links.runs(state="poisoned"))
    busy = ngettext(
        "%(busy)s of %(threads)s thread busy", "%(busy)s of %(threads)s threads busy", totals.threads
    ) % {"busy": number(totals.busy_threads), "threads": number(totals.threads)}
    counts = (totals.running, totals.expired_leases, totals.due, totals.scheduled)
    return [
        *_unfinished(figures, links, totals.tenants, counts),
        _failed(total(totals.failed, totals.poisoned), links, [poisoned] if totals.poisoned else []),
        Tile(
            _("workers"),
            number(totals.live_workers),
            links.page(WorkerStatus),
            [busy] if totals.live_workers else [],
            is_bad=not totals.live_workers,
        ),
    ]


def of_tenants(figures: Figures, access: Access) -> list[Tile]:
    """Return the totals of the tenants and runs that limited staff see."""
    links = Links(access)
    found = []
    if links.admin_of(Partition):
        nothing = Count(0, "exact" if figures.is_complete else "at_least")
        counts = (
            total(nothing, *(tenant.counts[state] for tenant in figures.tenants))
            for state in ("running", "expired", "due", "scheduled")
        )
        tenants = Count(len(figures.tenants), nothing.kind)
        found += _unfinished(figures, links, tenants, counts)
    if links.admin_of(Run):
        found.append(_failed(count_failures(access), links, []))
    return found


def _unfinished(figures: Figures, links: Links, tenants: Count, counts: Iterable[Count]) -> list[Tile]:
    running, expired, due, scheduled = counts
    # The lists show a run as running until it is taken over, also after its lease has expired.
    overdue = [link(_("%s expired") % number(expired), links.page(Lease))] if expired else []
    longest = max((wait.wait for wait in figures.waits()), default=None)
    later = link(_("%s scheduled") % number(scheduled), links.runs(state="scheduled"))
    waited = link(_("longest for %s") % duration(longest), links.tenants_by("oldest_wait"))
    waits = [text for text, applies in ((waited, longest is not None), (later, scheduled)) if applies]
    return [
        Tile(
            _("tenants"),
            number(tenants),
            links.page(Partition, query="load=unfinished"),
            [_("with unfinished runs")],
        ),
        Tile(_("running"), number(total(running, expired)), links.runs(state="running"), overdue),
        Tile(_("waiting"), number(due), links.runs(state="waiting"), waits),
    ]


def _failed(count: Count, links: Links, details: list[str]) -> Tile:
    return Tile(_("failed"), number(count), links.runs(state="failed"), details, is_bad=bool(count))
