"""The top of the dashboard: the banner of alerts, the row of totals, and a line for each database."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import databases, policy
from tenantfair.admin.base.counts import bounded_count, less, number, total
from tenantfair.admin.base.databases import current_alias, on_others, with_database
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import Tile, duration, link
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.admin.dashboard import banner, charts
from tenantfair.admin.dashboard.banner.alert import Alert
from tenantfair.admin.runs.listing import count_failures
from tenantfair.conf import get_settings
from tenantfair.models import Lease, Partition, Policy, Run, WorkerStatus
from tenantfair.monitoring import Count, Figures

# The template context of some parts of the dashboard.
Parts = dict[str, Any]


class Line(NamedTuple):
    """The line of one database. A database that is down has no tiles."""

    alias: str
    url: str
    is_up: bool
    tiles: Sequence[Tile]
    alerts: Sequence[Alert]

    @property
    def problems(self) -> int:
        """How many of its alerts need action."""
        return sum(alert.level == "error" for alert in self.alerts)


def alerts_and_tiles(figures: Figures, links: Links) -> Parts:
    """Return the alerts and the totals of the domain, or for limited staff those of their tenants."""
    alerts = banner.alerts(figures, links)
    if links.access.is_limited:
        return {"alerts": alerts, "tiles": _tenant_tiles(figures, links)}
    # Runs that snooze or retry leave the backlog only to come back, and without starts none leaves it.
    may_drain = not any(
        alert.kind in {"runs_snoozing", "retry_loop", "no_worker", "stalled"} for alert in alerts
    )
    # A backlog shrinks quickly during a rate's burst, and then at that rate or, in a pause, not at all.
    may_drain &= not any(wait.cause in {"rate_limited", "paused"} for wait in figures.waits())
    return {"alerts": alerts, "tiles": _domain_tiles(figures, links, may_drain=may_drain)}


def policy_alerts(links: Links) -> list[Alert]:
    """Return the notes about a database that does not enforce caps."""
    default = policy.get_default(using=links.access.using)
    if get_settings().engine == "legacy":
        return []  # the project has chosen FIFO
    remedy, url = _("Open the policy"), links.page(Policy)
    # A new database uses FIFO too, until its first worker starts.
    if default.cap is None:
        text = _("The policy is not initialised yet: start a worker once.")
        return [Alert("not_initialized", "warning", text, "", remedy, url)]
    text = _("This database uses FIFO: caps do not hold here.")
    return [Alert("legacy", "warning", text, "", remedy, url)] if default.mode == "legacy" else []


def _domain_tiles(figures: Figures, links: Links, *, may_drain: bool) -> list[Tile]:
    totals = figures.totals
    poisoned = link(_("%s poisoned") % number(totals.poisoned), links.runs(state="poisoned"))
    # How many are busy is not said here: workers report that later than their runs show it.
    threads = ngettext("%s thread", "%s threads", totals.threads) % number(totals.threads)
    counts = (totals.running, totals.expired_leases, totals.due, totals.scheduled)
    return [
        *_unfinished(figures, links, totals.tenants, counts, may_drain=may_drain),
        _retrying(figures, links),
        _failed(total(totals.failed, totals.poisoned), links, [poisoned] if totals.poisoned else []),
        Tile(
            _("workers"),
            number(totals.live_workers),
            links.page(WorkerStatus),
            [threads] if totals.live_workers else [],
            is_bad=not totals.live_workers,
        ),
    ]


def _tenant_tiles(figures: Figures, links: Links) -> list[Tile]:
    """Return the totals of the tenants and runs that limited staff see."""
    access, tiles = links.access, []
    if access.may_view(Partition):
        zero = bounded_count(0, is_exact=figures.is_complete)
        counts = (
            total(zero, *(tenant.counts[state] for tenant in figures.tenants))
            for state in ("running", "expired", "due", "scheduled")
        )
        tenants = bounded_count(len(figures.tenants), is_exact=figures.is_complete)
        tiles += _unfinished(figures, links, tenants, counts)
    if access.may_view(Run):
        tiles += [_retrying(figures, links), _failed(count_failures(access), links, [])]
    return tiles


def _unfinished(
    figures: Figures, links: Links, tenants: Count, counts: Iterable[Count], *, may_drain: bool = False
) -> list[Tile]:
    running, expired, due, scheduled = counts
    due, scheduled = (
        less(due, figures.retries.apart["queued"]),
        less(scheduled, figures.retries.apart["scheduled"]),
    )
    # The lists show a run as running until it is taken over, also after its lease has expired.
    overdue = [link(_("%s expired") % number(expired), links.page(Lease))] if expired else []
    longest = max((wait.wait for wait in figures.waits() if wait.cause != "behind_key"), default=None)
    later = link(_("%s scheduled") % number(scheduled), links.runs(state="scheduled"))
    waited = link(_("longest for %s") % duration(longest), links.tenants_by("oldest_wait"))
    waits: list[str] = [
        text for text, applies in ((waited, due and longest is not None), (later, scheduled)) if applies
    ]
    if figures.behind_keys:
        waits.append(links.behind_keys(figures.behind_keys))
    if growth := figures.trend.growth:
        waits.insert(0, _("grows by %s a minute") % number(round(growth)))
    elif due and may_drain and (left := figures.trend.time_to_drain):
        waits.insert(0, _("drains in about %s") % charts.in_one_unit(left.total_seconds()))
    tiles = [
        Tile(
            _("tenants"),
            number(tenants),
            links.page(Partition, query="load=unfinished"),
            [_("with unfinished runs")],
        ),
        Tile(_("running"), number(total(running, expired)), links.runs(state="running"), overdue),
        Tile(_("due"), number(due), links.runs(state="due"), waits),
    ]
    return tiles if has_tenants() else tiles[1:]


def _retrying(figures: Figures, links: Links) -> Tile:
    count = figures.retrying
    detail = [_("among the runs that are due first")] if not count and count.kind == "at_least" else []
    return Tile(_("retrying"), number(count or 0), links.runs(state="retrying"), detail, is_bad=bool(count))


def _failed(count: Count, links: Links, details: list[str]) -> Tile:
    return Tile(_("failed"), number(count), links.runs(state="failed"), details, is_bad=bool(count))


def all_databases(current: Parts, read_summary: Callable[[], Parts], url: str) -> Parts:
    """Return a line for each database, and the alerts of all of them with the errors first."""
    summaries = {**on_others(read_summary), current_alias(): current}
    lines = [_line(alias, summaries[alias], with_database(url, alias)) for alias in databases.aliases()]
    alerts = [alert._replace(database=line.alias) for line in lines for alert in line.alerts]
    return {
        "databases": lines,
        "database_columns": max(([tile.label for tile in line.tiles] for line in lines), key=len),
        "alerts": sorted(alerts, key=lambda alert: alert.level != "error"),
    }


def _line(alias: str, parts: Parts | None, url: str) -> Line:
    if parts is None:
        detail = _("It is down, too slow, or its tables cannot be read.")
        alert = Alert("database_down", "error", _("This database does not answer."), detail, "", "")
        return Line(alias, url, False, (), [alert])
    return Line(alias, url, True, parts.get("tiles", ()), parts["alerts"])
