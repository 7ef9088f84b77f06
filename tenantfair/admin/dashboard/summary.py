"""The top of the dashboard: the banner of alerts, the row of totals, and a line for each database."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta
from typing import Any, Final, Literal, NamedTuple

from django.utils import timezone
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import databases, monitoring, policy
from tenantfair.admin.base.counts import bounded_count, number, total
from tenantfair.admin.base.databases import current_alias, on_others, with_database
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import Tile, duration, link, scope_label
from tenantfair.admin.runs.listing import count_failures
from tenantfair.conf import get_settings
from tenantfair.core.display import quoted
from tenantfair.models import Lease, Partition, Policy, Run, WorkerStatus
from tenantfair.monitoring import Count, Figures, Problem
from tenantfair.monitoring.findings import RECENT_MINUTES

_MOST_PAUSED: Final = 100

# The template context of some parts of the dashboard.
Parts = dict[str, Any]


class Alert(NamedTuple):
    """One line of the banner. An error needs action; a warning is a state that may be intended."""

    kind: str
    level: Literal["error", "warning"]
    headline: str
    detail: str
    remedy: str
    url: str
    # The alias of its database, if there are several.
    database: str = ""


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
    if links.access.is_limited:
        return {"alerts": _tenant_alerts(figures, links), "tiles": _tenant_tiles(figures, links)}
    return {"alerts": _domain_alerts(figures, links), "tiles": _domain_tiles(figures, links)}


# Alerts


def _domain_alerts(figures: Figures, links: Links) -> list[Alert]:
    """Return an alert for each problem of the domain."""
    alerts = (_alert(problem, figures, links) for problem in monitoring.problems(figures=figures))
    return [alert for alert in alerts if alert is not None]


def _tenant_alerts(figures: Figures, links: Links) -> list[Alert]:
    """Return the alerts for staff who see only some tenants."""
    alerts = []
    if wait := figures.worst_waits().get("no_worker"):
        detail = _("A run has waited for %s.") % duration(wait.wait)
        url = links.runs(state="due", tenant=wait.scope_key)
        headline = _("No worker serves some of your runs.")
        alerts.append(Alert("no_worker", "error", headline, detail, _("Show waiting runs"), url))
    if expired := sum(int(tenant.counts["expired"]) for tenant in figures.tenants):
        alerts.append(_expired_leases(Count(expired), links))
    return alerts


def policy_alerts(links: Links) -> list[Alert]:
    """Return the alerts for pauses, and for a domain that does not enforce caps."""
    default = policy.get_default(using=links.access.using)
    # A new domain is in legacy mode too, until its first worker starts.
    is_legacy = default.mode == "legacy" and (default.cap is not None or get_settings().engine == "legacy")
    notes = [
        (is_legacy, "legacy", _("This domain runs in legacy mode: caps do not hold here.")),
        (
            default.cap is None and not is_legacy,
            "not_initialized",
            _("The policy is not initialised yet: start a worker once."),
        ),
        (default.paused, "domain_paused", _("The domain is paused: no run starts.")),
        (
            default.paused_queues,
            "queues_paused",
            _("Paused queues: %s.") % ", ".join(map(quoted, default.paused_queues)),
        ),
    ]
    remedy, url = _("Open the policy"), links.page(Policy)
    alerts = [Alert(kind, "warning", text, "", remedy, url) for applies, kind, text in notes if applies]
    return alerts + _paused_tenants(links)


def _paused_tenants(links: Links) -> list[Alert]:
    paused = links.access.tenants.filter(paused=True).order_by("pk").values_list("pk", flat=True)
    keys = list(paused[:_MOST_PAUSED])
    if not keys:
        return []
    if len(keys) == 1:
        headline = _("The tenant %s is paused.") % scope_label(keys[0])
        remedy, url = _("Open the tenant"), links.tenant_page(keys[0])
    else:
        count = bounded_count(len(keys), is_exact=len(keys) < _MOST_PAUSED)
        headline = ngettext("%s tenant is paused.", "%s tenants are paused.", len(keys)) % number(count)
        remedy, url = _("Show paused tenants"), links.page(Partition, query="load=paused")
    return [Alert("tenants_paused", "warning", headline, "", remedy, url)]


def _alert(problem: Problem, figures: Figures, links: Links) -> Alert | None:
    totals, wait = figures.totals, problem.wait
    remedy, url = _("Show workers"), links.page(WorkerStatus)
    if problem.kind == "expired_leases":
        return _expired_leases(totals.expired_leases, links)
    if problem.kind == "no_worker":
        headline = _("No worker is running.")
        detail = _("Nothing starts until you start one with “manage.py tenantfair_worker”.")
    elif problem.kind == "failures_rising":
        headline = _("Failures are rising.")
        detail = ngettext(
            "%(runs)s run failed in the last %(minutes)d minutes.",
            "%(runs)s runs failed in the last %(minutes)d minutes.",
            int(problem.value),
        ) % {"runs": number(int(problem.value)), "minutes": RECENT_MINUTES}
        since = timezone.now().replace(second=0, microsecond=0) - timedelta(minutes=RECENT_MINUTES - 1)
        remedy, url = _("Show failed runs"), links.runs(state="failed", period=(since, None))
    elif wait is None or not totals.live_workers:
        # With the default thresholds, every other problem has a wait. `no_worker` already covers a stall.
        return None
    elif problem.kind == "queue_unserved":
        headline = _("No worker serves the queue %s.") % quoted(wait.queue or "")
        detail = _("A run has waited for %s.") % duration(wait.wait)
    else:
        headline = _("Work is stalled.")
        text = (
            _("All threads are busy, and a tenant has not been served for %s.")
            if wait.cause == "workers_full"
            else _(
                "A tenant has not been served for %s despite free threads. Run “manage.py tenantfair_doctor”."
            )
        )
        detail = text % duration(timedelta(seconds=problem.value))
    return Alert(problem.kind, "error", headline, detail, remedy, url)


def _expired_leases(count: Count, links: Links) -> Alert:
    headline = ngettext("%s lease has expired.", "%s leases have expired.", int(count)) % number(count)
    detail = _("The worker has died or lost the database, and the run still holds its tenant's slot.")
    url = links.page(Lease) or links.runs(state="running")
    return Alert("expired_leases", "error", headline, detail, _("Show expired leases"), url)


# Totals


def _domain_tiles(figures: Figures, links: Links) -> list[Tile]:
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
        tiles.append(_failed(count_failures(access), links, []))
    return tiles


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
        Tile(_("waiting"), number(due), links.runs(state="due"), waits),
    ]


def _failed(count: Count, links: Links, details: list[str]) -> Tile:
    return Tile(_("failed"), number(count), links.runs(state="failed"), details, is_bad=bool(count))


# Databases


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
