"""The banner's lines about runs and batches."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from django.utils import timezone
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair.admin.base.access import unless_denied
from tenantfair.admin.base.counts import number
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import duration, scope_label
from tenantfair.admin.dashboard.banner.alert import (
    Alert,
    alert_for,
    cause_of,
    count_of,
    growth_of,
    span_of,
    tenant_name,
    with_tenant,
)
from tenantfair.admin.dashboard.banner.workers import of_task, of_threads
from tenantfair.core.display import quoted
from tenantfair.core.reasons import WORDING
from tenantfair.exceptions import InvalidTenant
from tenantfair.models import Batch, Partition, Queue, Run
from tenantfair.monitoring import Problem, pacing
from tenantfair.monitoring.findings.records import RECENT_MINUTES
from tenantfair.runs.explanation import Explanation, behind_sentence
from tenantfair.tenants import TENANTLESS_SCOPE


def failures_rising(problem: Problem, links: Links) -> Alert:
    detail = ngettext(
        "%(runs)s run failed in the last %(minutes)d minutes.",
        "%(runs)s runs failed in the last %(minutes)d minutes.",
        int(problem.value),
    ) % {"runs": count_of(problem), "minutes": RECENT_MINUTES}
    return _of_failures(problem, links, _("Failures are rising."), detail)


def runs_failing(problem: Problem, links: Links) -> Alert:
    span = duration(timezone.now() - problem.since if problem.since else None)
    detail = _("%(runs)s runs failed in the last %(span)s.") % {"runs": count_of(problem), "span": span}
    name = tenant_name(problem.scope_key, links)
    headline = _("Runs of the tenant %s keep failing.") % name if name else _("Runs keep failing.")
    return _of_failures(problem, links, headline, detail)


def _of_failures(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    url = links.runs(state="failed", tenant=problem.scope_key, period=problem.since and (problem.since, None))
    return alert_for(problem, headline, detail, _("Show failed runs"), url, cause_of(problem, links))


def runs_poisoned(problem: Problem, links: Links) -> Alert:
    headline = ngettext("%s run is poisoned.", "%s runs are poisoned.", int(problem.value)) % count_of(
        problem
    )
    text = _("Its task may kill its process. Fix it, then retry or cancel.")
    detail = with_tenant(
        f"{text} {behind_sentence(problem.behind)}" if problem.behind else text, problem, links
    )
    url = links.runs(state="poisoned")
    return alert_for(problem, headline, detail, _("Show poisoned runs"), url, cause_of(problem, links))


def task_not_runnable(problem: Problem, links: Links) -> Alert:
    is_missing = problem.error == "builtins.ImportError"
    headline = _("Workers cannot import a task.") if is_missing else _("Workers cannot start a task.")
    detail = ngettext(
        "%s run was given back. Deploy code that fits and run it now, or cancel it.",
        "%s runs were given back. Deploy code that fits and run them now, or cancel them.",
        int(problem.value),
    )
    return _of_retries(problem, links, headline, detail)


def retry_loop(problem: Problem, links: Links) -> Alert:
    detail = ngettext(
        "%s unfinished run keeps failing.",
        "%s unfinished runs keep failing.",
        int(problem.value),
    )
    return _of_retries(problem, links, _("Runs fail in a loop."), detail)


def runs_snoozing(problem: Problem, links: Links) -> Alert:
    detail = _("%s runs start again and again, and their task completes none. Check what they wait for.")
    detail = with_tenant(detail % count_of(problem), problem, links)
    return of_task(problem, links, _("Runs keep snoozing."), detail)


def _of_retries(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    # With the tenant, the list finds them behind the backlogs of others.
    url = links.runs(state="retrying", task=problem.task_path, tenant=problem.scope_key)
    cause = cause_of(problem, links)
    detail = with_tenant(detail % count_of(problem), problem, links)
    return alert_for(problem, headline, detail, _("Show retrying runs"), url, cause)


def slow_run(problem: Problem, links: Links) -> Alert:
    headline = _("A run has been running for %s.") % span_of(problem)
    detail = with_tenant(_("If it is stuck, cancel it and give its task a time limit."), problem, links)
    url = links.page(Run, "change", problem.pk)
    return alert_for(problem, headline, detail, _("Open the run"), url, cause_of(problem, links))


def long_at_cap(problem: Problem, links: Links) -> Alert:
    if problem.wait and problem.wait.cause == "behind_key":
        scope_key, advice = problem.wait.scope_key, WORDING["behind_key"].advice["tenant"]
        detail = _("A run has waited for %s.") % span_of(problem)
        detail = with_tenant(f"{detail} {advice}", replace(problem, scope_key=scope_key), links)
        url = links.runs(state="waiting", tenant=scope_key)
        return alert_for(problem, _("Runs wait behind a serial key."), detail, _("Show waiting runs"), url)
    if problem.wait and problem.held_by is not None:
        headline = _("The queue %s is at its shared cap.") % quoted(problem.wait.queue or "")
        return of_threads(
            problem, links, headline, _("A run has waited for a thread for %s.") % span_of(problem)
        )
    detail = _("A run has waited for %s, while threads are free.") % span_of(problem)
    detail += f" {growth_of(problem)}" if problem.growth else ""
    if (why := _limit_of(problem, links)) is None:
        return alert_for(
            problem, _("A limit holds runs back."), detail, _("Show due runs"), links.runs(state="due")
        )
    if why.limited_by == "queue_limit":
        detail = f"{detail} {why.advice}"
        return alert_for(problem, why.sentence, detail, _("Show the queues"), links.page(Queue))
    scope_key, headline = why.tenant_id or TENANTLESS_SCOPE, why.sentence
    if links.access.may_view(Partition) and why.limited_by == "tenant":
        is_cap = why.reason == "at_cap"
        text = _("The tenant %s is at its cap.") if is_cap else _("The tenant %s is at its rate limit.")
        headline = text % scope_label(scope_key)
    else:
        detail = with_tenant(detail, replace(problem, scope_key=scope_key), links)
    return alert_for(
        problem, headline, f"{detail} {why.advice}", _("Open the tenant"), links.tenant_page(scope_key)
    )


def _limit_of(problem: Problem, links: Links) -> Explanation | None:
    """Return the explanation of the problem's wait, without what it says about other tenants."""
    wait, why = problem.wait, None
    if wait is None:
        return None
    with suppress(InvalidTenant), unless_denied(links.access.using):
        why = pacing.explain_tenant(wait.scope_key or None, using=links.access.using)
    # The tenant may have an older wait for another reason.
    if why is None or why.reason != wait.cause or wait.queue not in (None, why.queue):
        return None
    is_shared = why.limited_by in {"parent", "queue_limit"}
    return Explanation(
        reason=why.reason,
        subject="tenant",
        tenant_id=why.tenant_id,
        queue=why.queue,
        limited_by=why.limited_by,
        running=None if is_shared else why.running,
        cap=None if is_shared and links.access.is_limited else why.cap,
    )


def runs_expired(problem: Problem, links: Links) -> Alert:
    text = ngettext(
        "%s run expired in the last hour.", "%s runs expired in the last hour.", int(problem.value)
    )
    detail = with_tenant(_("A run that does not start in time is cancelled."), problem, links)
    url = links.runs(state="cancelled", error=problem.error, tenant=problem.scope_key)
    cause = cause_of(replace(problem, error=""), links)
    return alert_for(problem, text % count_of(problem), detail, _("Show expired runs"), url, cause)


def quota_full(problem: Problem, links: Links) -> Alert:
    is_full = problem.value >= problem.threshold
    headline = _("A backlog quota is full.") if is_full else _("A backlog quota is nearly full.")
    detail = _("Unfinished runs: %(runs)s of %(quota)s. Beyond that, enqueues are refused.")
    detail %= {"runs": count_of(problem), "quota": number(int(problem.threshold))}
    url = links.tenant_page(problem.scope_key or "")
    return alert_for(problem, headline, with_tenant(detail, problem, links), _("Open the tenant"), url)


def old_batch(problem: Problem, links: Links) -> Alert:
    headline = _("A batch has been open for %s.") % span_of(problem)
    detail = with_tenant(_("The batch's page says what it waits for."), problem, links)
    return alert_for(
        problem, headline, detail, _("Open the batch"), links.page(Batch, "change", problem.name)
    )
