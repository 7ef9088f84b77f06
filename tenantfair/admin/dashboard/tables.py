"""The dashboard's tables: the longest waits, the shares of the workers, failures and the longest runs."""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import nullcontext
from datetime import datetime
from typing import Any, Final

from django.utils import timezone
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair.admin.base.access import Access
from tenantfair.admin.base.causes import cause_label, causes
from tenantfair.admin.base.counts import bounded_count, number
from tenantfair.admin.base.databases import has_many_databases
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import badge, duration, highlight, link, moment, with_detail
from tenantfair.admin.runs.filters import PERIODS, RunFilters
from tenantfair.admin.runs.listing import failed_runs
from tenantfair.core.display import printable, quoted
from tenantfair.core.values import listed_queues
from tenantfair.db.plans import without_sorts
from tenantfair.models import Run
from tenantfair.models.runs import FAILED_AT
from tenantfair.monitoring import Count, Figures, TenantLoad, Wait
from tenantfair.monitoring.activity import LATEST_FAILURES, POISONED, Period, failure_groups
from tenantfair.monitoring.figures import LIVE_ROWS
from tenantfair.monitoring.findings.failures import last_error
from tenantfair.monitoring.retries import NONE_APART, Apart, read_apart
from tenantfair.runs.reading.searching import ERROR_CLASS, SHORT_ID_DIGITS

MAX_ROWS: Final = 8
MAX_ROWS_PER_CAUSE: Final = 4
MAX_RETRYING: Final = 4
MAX_RUNS: Final = 5
_SEARCHED_TENANTS: Final = 50

Table = dict[str, Any]


def waits(figures: Figures, links: Links) -> Table:
    """Return the tenants that wait longest, each once and a few for each cause.

    Those of late queues come first, as in the banner, and then those without a worker.
    """
    late = _late(figures)
    by_cause = defaultdict(list)
    waiting = [
        (wait, tenant)
        for tenant in figures.tenants
        if tenant.scope_key not in late and (wait := tenant.main_wait)
    ]
    for wait, tenant in sorted(waiting, key=lambda pair: (pair[0].cause != "no_worker", pair[0].since)):
        by_cause[wait.cause].append((wait, tenant))
    queues = listed_queues() | {wait.queue for wait in figures.waits() if wait.queue}
    shown = [*late.values(), *(pair for pairs in by_cause.values() for pair in pairs[:MAX_ROWS_PER_CAUSE])]
    # The runs of a paused task count as scheduled, so their tenant has no wait.
    idle = [
        t for t in figures.tenants if figures.policy.paused_tasks and t.counts["scheduled"] and not t.waits
    ]
    keys = [tenant.scope_key for tenant in (*(tenant for _wait, tenant in shown), *idle[:_SEARCHED_TENANTS])]
    apart = read_apart(keys, using=links.access.using)
    named = causes(wait for wait, _tenant in shown)
    rows = [
        {
            "tenant": links.tenant(tenant.scope_key),
            "cause": named[wait],
            "wait": _age(wait, is_late=tenant.scope_key in late, names_queue=len(queues) > 1),
            "backlog": _held_back(tenant, apart.get(tenant.scope_key, NONE_APART), links),
        }
        for wait, tenant in shown
    ]
    cause = badge("paused", cause_label("paused", "task"))
    held = [tenant for tenant in idle if apart.get(tenant.scope_key, NONE_APART).held_by_paused_tasks]
    for tenant in held[:MAX_ROWS_PER_CAUSE]:
        backlog = _held_back(tenant, apart[tenant.scope_key], links)
        rows.append(
            {"tenant": links.tenant(tenant.scope_key), "cause": cause, "wait": "-", "backlog": backlog}
        )
    return {"rows": rows, "url": links.tenants_by("oldest_wait")}


def _late(figures: Figures) -> dict[str, tuple[Wait, TenantLoad]]:
    """Return by scope key the longest waits of each late queue, with their tenants."""
    late = [wait for waits in figures.late_waits().values() for wait in waits[:MAX_ROWS_PER_CAUSE]]
    tenants = {tenant.scope_key: tenant for tenant in figures.tenants_of_queues} if late else {}
    found: dict[str, tuple[Wait, TenantLoad]] = {}
    for wait in sorted(late, key=lambda wait: wait.since):
        found.setdefault(wait.scope_key, (wait, tenants[wait.scope_key]))
    return found


def _age(wait: Wait, *, is_late: bool, names_queue: bool) -> str:
    if is_late:
        return with_detail(
            highlight(duration(wait.wait)), _("late in the queue %s") % quoted(wait.queue or "")
        )
    if names_queue and wait.queue:
        return with_detail(duration(wait.wait), _("in the queue %s") % quoted(wait.queue))
    return duration(wait.wait)


def _held_back(tenant: TenantLoad, apart: Apart, links: Links) -> SafeString:
    """Return a tenant's due runs. Without any, it waits to restart a run whose lease has expired."""
    if not tenant.backlog and (expired := tenant.counts["expired"]):
        return link(_("%s expired") % number(expired), links.runs(state="running", tenant=tenant.scope_key))
    due = links.due(tenant.backlog, apart, tenant.scope_key)
    behind = tenant.behind_keys
    return with_detail(due, links.behind_keys(behind, tenant=tenant.scope_key)) if behind else due


def shares(figures: Figures, links: Links) -> Table:
    """Return the tenants with the most running runs, each with its share of the workers' threads.

    Limited staff must not learn the number of threads, so they get shares of their own running runs.
    """
    counts = Counter({load.scope_key: load.running + int(load.counts["expired"]) for load in figures.tenants})
    ranked = (+counts).most_common(MAX_ROWS)
    running, idle = counts.total(), 0
    if figures.among is None:
        totals = figures.totals
        running = max(running, int(totals.running) + int(totals.expired_leases))
        idle = max(totals.threads - int(totals.running), 0)

    def row(label: str, count: int, url: str = "", *, is_idle: bool = False) -> dict[str, Any]:
        percent = round(100 * count / (running + idle))
        return {"label": label, "count": link(number(count), url), "percent": percent, "is_idle": is_idle}

    rows = [row(links.tenant(key), count, links.runs(state="running", tenant=key)) for key, count in ranked]
    if others := running - sum(count for _key, count in ranked):
        rows.append(row(_("other tenants"), others, links.runs(state="running")))
    if rows and idle:
        # Workers that call themselves full use the threads that hold no run of this database.
        is_full = figures.totals.busy_threads >= figures.totals.threads
        elsewhere = _("idle or on other databases") if has_many_databases() else _("between two runs")
        if is_full or has_many_databases():
            parts = {elsewhere: idle}
        else:
            reserved = min(idle, figures.capacity.idle_reserve)
            parts = {_("idle threads"): idle - reserved, _("reserved for quiet tenants"): reserved}
        rows += [row(label, count, is_idle=True) for label, count in parts.items() if count]
    return {"rows": rows, "url": links.tenants_by("running"), "is_of_threads": figures.among is None}


def failures(figures: Figures, links: Links, period: Period) -> Table:
    """Return the retrying tasks, and the commonest pairs of task and error among the period's failures.

    Without either, it returns earlier failures.
    """
    access, rows = links.access, _retrying(figures, links)
    groups = _failure_groups(access, period)
    is_earlier = not groups and not rows
    if is_earlier:
        groups = _failure_groups(access, None)
    for (task, error), (count, last_at) in sorted(groups.items(), key=lambda item: -int(item[1][0]))[
        :MAX_ROWS
    ]:
        state, error_filter = ("poisoned", None) if error == POISONED else ("failed_only", error)
        url = links.runs(state=state, task=task, error=error_filter, period=None if is_earlier else period)
        rows.append(
            {
                "task": _task(task) if task else "",
                "task_url": links.runs(state="failed", task=task),
                "error": printable(error.removeprefix("builtins.")),
                "count": link(number(count), url),
                "last": moment(last_at),
                "retry_url": links.bulk("retry", state="failed", task=task) if task else "",
            }
        )
    return {"rows": rows, "url": links.runs(state="failed"), "is_earlier": is_earlier and bool(rows)}


def _retrying(figures: Figures, links: Links) -> list[dict[str, Any]]:
    retries, rows = figures.retries, []
    for task, runs in retries.by_task.most_common(MAX_RETRYING):
        count, attempts = (
            bounded_count(each, is_exact=retries.count.is_exact) for each in (runs, retries.attempts[task])
        )
        url = links.runs(state="retrying", task=task)
        rows.append(
            {
                "task": _task(task),
                "task_url": url,
                "error": printable(last_error(figures, pk=retries.examples[task]).removeprefix("builtins.")),
                "count": link(_("%s retrying") % number(count), url),
                "attempts": ngettext("%s failed attempt", "%s failed attempts", int(attempts))
                % number(attempts),
            }
        )
    return rows


def _task(path: str) -> SafeString:
    """Return a task's path with its module dimmed, and an optional line break before its name."""
    module, dot, name = printable(path).rpartition(".")
    return format_html('<span class="tenantfair-quiet">{}{}</span><wbr>{}', module, dot, name)


def _failure_groups(access: Access, period: Period | None) -> dict[tuple[str, str], tuple[Count, datetime]]:
    """Return the number and the latest time of the failed runs for each task and error.

    The latest runs are counted. If there are more, the workers' roll-ups give an estimate, except to limited
    staff: the roll-ups include every tenant.
    """
    since = None if period is None else timezone.now() - PERIODS[period]
    failed = failed_runs(access.runs, RunFilters(since=since))
    rows = failed.values_list("task_path", ERROR_CLASS, "poisoned_at", FAILED_AT)
    # With statistics from before a burst of failures, PostgreSQL would sort them all.
    with nullcontext() if access.is_limited else without_sorts(access.using):
        latest = list(rows[:LATEST_FAILURES])
    times = defaultdict(list)
    for task, error, poisoned_at, at in latest:
        times[task, POISONED if poisoned_at else error or ""].append(at)
    is_exact = len(latest) < LATEST_FAILURES
    groups = {pair: (bounded_count(len(each), is_exact=is_exact), max(each)) for pair, each in times.items()}
    if not is_exact and period is not None and not access.is_limited:
        for task, error, count, last_at in failure_groups(period, limit=MAX_ROWS, using=access.using):
            if count > len(times[task, error]):
                groups[task, error] = (Count(count, "surveyed"), last_at)
    return groups


def longest_runs(figures: Figures, links: Links) -> Table:
    """Return the running runs whose attempts began first."""
    rows = [
        {
            "run": link(run.run_id.hex[-SHORT_ID_DIGITS:], links.page(Run, "change", run.pk)),
            "tenant": links.tenant(run.scope_key),
            "task": _task(run.task_path),
            "worker": printable(run.claimed_by or "-"),
            "age": duration(run.age),
            "has_expired": run.has_expired,
        }
        for run in figures.running[:MAX_RUNS]
    ]
    among = number(LIVE_ROWS) if len(figures.running) == LIVE_ROWS else ""
    return {"rows": rows, "url": links.runs(state="running"), "among": among}
