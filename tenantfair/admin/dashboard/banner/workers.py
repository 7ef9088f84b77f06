"""The banner's lines about workers and the waits for them."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from urllib.parse import urlencode

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair.admin.base.counts import number
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import duration
from tenantfair.admin.dashboard.banner.alert import (
    Alert,
    alert_for,
    cause_of,
    count_of,
    growth_of,
    span_of,
    tenant_name,
    with_queue,
    with_tenant,
)
from tenantfair.core.display import quoted
from tenantfair.core.reasons import LOCK_ADVICE, READ_ONLY_ADVICE, WORDING
from tenantfair.models import Lease, Task, WorkerStatus
from tenantfair.monitoring import Problem, Wait
from tenantfair.runs.explanation import server_waits


def _of_workers(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    return alert_for(problem, headline, detail, _("Show workers"), links.page(WorkerStatus))


def server_wait(problem: Problem, links: Links) -> Alert:
    waits_for = problem.waits_for or "lock"
    headline = server_waits.sentence(waits_for, problem.waiting_sessions, problem.full_database)
    waited = _("A run has waited for %s.") % span_of(problem) if problem.wait else ""
    # An application's name can be a worker's id.
    is_named = problem.lock_holder and links.access.may_view(WorkerStatus)
    cause = _("Held by: %s") % problem.lock_holder if is_named else ""
    advice = server_waits.advice(waits_for, problem.full_database)
    return alert_for(problem, headline, f"{waited} {advice}".lstrip(), "", "", cause)


def no_worker(problem: Problem, links: Links) -> Alert:
    if problem.is_read_only:
        return _of_workers(problem, links, _("The database is read-only."), str(READ_ONLY_ADVICE))
    if problem.wait is None:
        detail = _("Nothing starts until you start one with “manage.py tenantfair_worker”.")
        return _of_workers(problem, links, _("No worker is running."), detail)
    headline, detail = _("No worker serves some of your runs."), _("A run has waited for %s.")
    url = links.runs(state="due", tenant=problem.wait.scope_key)
    return alert_for(
        problem, headline, with_queue(detail % span_of(problem), problem), _("Show due runs"), url
    )


def queue_unserved(problem: Problem, links: Links) -> Alert:
    headline = _("No worker serves the queue %s.") % quoted((problem.wait and problem.wait.queue) or "")
    return _of_workers(problem, links, headline, _("A run has waited for %s.") % span_of(problem))


def stalled(problem: Problem, links: Links) -> Alert:
    span = duration(timedelta(seconds=problem.value))
    headline = _("Work may be stalled.") if problem.is_warning else _("Work is stalled.")
    match problem.wait:
        case Wait(scope_key=scope_key) if problem.locked_by:
            detail = with_tenant(str(LOCK_ADVICE), replace(problem, scope_key=scope_key), links)
            # An application's name can be a worker's id.
            cause = problem.locked_by if links.access.may_view(WorkerStatus) else ""
            headline, url = _("An open transaction locks the tenant."), links.tenant_page(scope_key)
            return alert_for(problem, headline, detail, _("Open the tenant"), url, cause)
        case Wait(cause="paused", queue=queue):
            headline = _("The queue %s keeps being paused.") % quoted(queue or "")
            detail = _("None of its runs has completed for %s. Check the service that they call.") % span
            return of_task(problem, links, headline, detail)
        case Wait(cause="workers_full"):
            text = _("All threads are busy or reserved, and a tenant has not been served for %s.")
        case Wait(cause="at_cap"):
            text = _("Tenants wait at a cap, and no run has ended or reported progress for %s.")
        case _:
            text = _(
                "A tenant has not been served for %s despite free threads. Run “manage.py tenantfair_doctor”."
            )
    return of_threads(problem, links, headline, with_queue(text % span, problem))


def queue_late(problem: Problem, links: Links) -> Alert:
    queue, target = quoted(problem.name), duration(timedelta(seconds=problem.threshold))
    headline = _("The queue %s is late.") % queue
    detail = _("A run has waited for %(wait)s, and the target is %(target)s.")
    detail %= {"wait": span_of(problem), "target": target}
    if links.access.is_limited:
        # They see neither the workers, nor whether other tenants are late.
        url = links.runs(state="due", queue=problem.name)
        return alert_for(problem, headline, detail, _("Show due runs"), url)
    if problem.wait and problem.wait.cause == "no_worker":
        return _of_workers(problem, links, headline, f"{detail} {WORDING['no_worker'].advice[None] % queue}")
    if problem.scope_key is not None:
        text = _("No other tenant is late.")
        detail, url = with_tenant(f"{detail} {text}", problem, links), links.tenant_page(problem.scope_key)
        return alert_for(problem, headline, detail, _("Open the tenant"), url)
    if problem.slowdown:
        return _of_slowed_task(problem, links, headline, detail)
    detail = f"{detail} {WORDING['workers_full'].advice[None] % queue}"
    if problem.task_path:
        text = _("Most busy threads run one task. If it can wait, pause it instead.")
        if_long = _("A pause frees no thread, so if its runs are long, see “Cap long runs” in the manual.")
        return of_task(problem, links, headline, f"{detail} {text} {if_long}")
    return _of_workers(problem, links, headline, detail)


def _of_slowed_task(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    text = _("The runs of one task take %s times as long as before. Find out why.")
    return of_task(problem, links, headline, f"{detail} {text % number(round(problem.slowdown))}")


def workers_behind(problem: Problem, links: Links) -> Alert:
    headline = growth_of(problem) if problem.growth else _("The workers are behind.")
    detail = with_queue(_("A run has waited for a thread for %s.") % span_of(problem), problem)
    if problem.slowdown:
        return _of_slowed_task(problem, links, headline, detail)
    if problem.scope_key is not None:
        text = _(
            "Most due runs are one tenant's, and the others are served. Pause it if they are not wanted."
        )
        detail, url = with_tenant(f"{detail} {text}", problem, links), links.tenant_page(problem.scope_key)
        return alert_for(problem, headline, detail, _("Open the tenant"), url)
    return of_threads(problem, links, headline, detail, _("Add workers or threads."))


def of_threads(problem: Problem, links: Links, headline: str, detail: str, advice: str = "") -> Alert:
    """Return an alert about a wait. Long runs would fill new workers too, so they get other advice."""
    if not problem.has_long_runs:
        return _of_workers(problem, links, headline, f"{detail} {advice}".rstrip())
    # A worker with threads to lend logs nothing.
    is_logged = problem.wait and problem.wait.cause == "workers_full"
    logs = " " + _("To see where they are, search the workers' logs for “standstill”.") if is_logged else ""
    if name := tenant_name(problem.held_by, links):
        text = _(
            "Long runs of the tenant %s hold the threads. If they hang, pause it and restart the workers."
        )
        url, cause = links.tenant_page(problem.held_by or ""), cause_of(problem, links)
        return alert_for(problem, headline, f"{detail} {text % name}{logs}", _("Open the tenant"), url, cause)
    advice = _("Long runs hold the threads. If they hang, pause their task and restart the workers.")
    return of_task(problem, links, headline, f"{detail} {advice}{logs}")


def of_task(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    if not problem.task_path:
        return alert_for(problem, headline, detail, _("Show the tasks"), links.page(Task))
    url = links.page(Task, query=urlencode({"task": problem.task_path}))
    return alert_for(problem, headline, detail, _("Open the task"), url, cause_of(problem, links))


def listener_down(problem: Problem, links: Links) -> Alert:
    detail = _("It finds work by polling, so runs start later.")
    return _of_workers(problem, links, _("A worker gets no notifications."), detail)


def workers_retiring(problem: Problem, links: Links) -> Alert:
    detail = _("Workers that only wait for their last runs: %d.") % problem.value
    return _of_workers(problem, links, _("A worker is being stopped or replaced."), detail)


def workers_dying(problem: Problem, links: Links) -> Alert:
    detail = _("%s were killed or crashed in the last hour. Check their logs and their memory limit.")
    return _of_workers(problem, links, _("Workers keep dying."), detail % count_of(problem))


def connections_scarce(problem: Problem, links: Links) -> Alert:
    detail = _(
        "Up to %(needed)d are needed, and it allows %(allowed)d. Raise its limit or run fewer threads."
    )
    detail %= {"needed": problem.value, "allowed": problem.threshold}
    return _of_workers(problem, links, _("The database may run out of connections."), detail)


def old_snapshot(problem: Problem, links: Links) -> Alert:
    detail = _("Vacuum cannot remove %s dead rows until it ends.") % count_of(problem)
    # An application's name can be a worker's id.
    cause = problem.name if links.access.may_view(WorkerStatus) else ""
    return alert_for(
        problem, _("A long transaction slows the claims of busy tenants."), detail, "", "", cause
    )


def expired_leases(problem: Problem, links: Links) -> Alert:
    headline = ngettext("%s lease has expired.", "%s leases have expired.", int(problem.value))
    detail = _("The worker has died or lost the database, and the run still holds its slot.")
    url = links.page(Lease) or links.runs(state="running")
    cause = cause_of(problem, links)
    return alert_for(problem, headline % count_of(problem), detail, _("Show expired leases"), url, cause)
