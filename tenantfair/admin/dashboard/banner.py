"""The dashboard's banner: puts each finding of `monitoring` into words, and links to its remedy.

It decides nothing. It only leaves out the names that the user may not see.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import Final, Literal, NamedTuple
from urllib.parse import urlencode

from django.utils import timezone
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import policy
from tenantfair.admin.base.access import unless_denied
from tenantfair.admin.base.counts import bounded_count, number
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import duration, scope_label
from tenantfair.admin.base.pauses import all_paused, origin_text, paused_queues, with_end
from tenantfair.core.display import printable, quoted
from tenantfair.core.reasons import LOCK_ADVICE, READ_ONLY_ADVICE, WORDING
from tenantfair.exceptions import InvalidTenant
from tenantfair.models import Batch, Lease, Partition, PeriodicTask, Policy, Queue, Run, Task, WorkerStatus
from tenantfair.monitoring import Figures, Problem, Wait, findings, pacing
from tenantfair.monitoring.findings.records import RECENT_MINUTES, Kind
from tenantfair.runs.explanation import Explanation, behind_sentence, server_waits
from tenantfair.tenants import TENANTLESS_SCOPE


class Alert(NamedTuple):
    """One line of the banner. An error means that the service fails; with a warning it still works."""

    kind: str
    level: Literal["error", "warning"]
    headline: str
    detail: str
    remedy: str
    url: str
    # The task and the error behind it.
    cause: str = ""
    # The alias of its database, if there are several.
    database: str = ""


def alerts(figures: Figures, links: Links) -> list[Alert]:
    """Return an alert for each problem and then for each warning."""
    everything = _one_for_each_cause(findings.find(figures))
    found = {each.kind: each for each in everything}
    # Two findings of one incident share a line.
    if "no_worker" in found:
        found.pop("stalled", None)
    if "failures_rising" in found and (lasting := found.pop("runs_failing", None)):
        found["failures_rising"] = replace(
            found["failures_rising"], task_path=lasting.task_path, error=lasting.error
        )
    # Only late queues have several findings of one kind.
    shown = (each if each.kind == "queue_late" else found.get(each.kind) for each in everything)
    return [(_server_wait if each.waits_for else _WORDS[each.kind])(each, links) for each in shown if each]


def _one_for_each_cause(found: list[Problem]) -> list[Problem]:
    """Keep only the gravest of the findings that one lock or the standby causes."""
    gravest = {each.lock_holder: each for each in reversed(found) if each.waits_for}
    return [each for each in found if not each.waits_for or each is gravest[each.lock_holder]]


def _alert(problem: Problem, headline: str, detail: str, remedy: str, url: str, cause: str = "") -> Alert:
    level: Literal["error", "warning"] = "warning" if problem.is_warning else "error"
    return Alert(problem.kind, level, headline, detail, remedy, url, cause)


def _count(problem: Problem) -> str:
    return number(bounded_count(int(problem.value), is_exact=not problem.is_lower_bound))


def _span(problem: Problem) -> str:
    return duration(problem.wait.wait if problem.wait else timedelta(seconds=problem.value))


def _tenant(scope_key: str | None, links: Links) -> str:
    """Return the name of a tenant, for a user who may view tenants."""
    return scope_label(scope_key) if scope_key and links.access.may_view(Partition) else ""


def _with_tenant(detail: str, problem: Problem, links: Links) -> str:
    name = _tenant(problem.scope_key, links)
    return " ".join([_("Tenant: %s.") % name, detail]).rstrip() if name else detail


def _with_queue(detail: str, problem: Problem) -> str:
    queue = problem.wait and problem.wait.queue
    return " ".join([_("Queue: %s.") % quoted(queue), detail]) if queue else detail


def _growth(problem: Problem) -> str:
    return _("The backlog grows by %s runs a minute.") % number(round(problem.growth))


# Workers


def _of_workers(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    return _alert(problem, headline, detail, _("Show workers"), links.page(WorkerStatus))


def _server_wait(problem: Problem, links: Links) -> Alert:
    waits_for = problem.waits_for or "lock"
    headline = server_waits.sentence(waits_for, problem.waiting_sessions, problem.full_database)
    waited = _("A run has waited for %s.") % _span(problem) if problem.wait else ""
    # An application's name can be a worker's id.
    is_named = problem.lock_holder and links.access.may_view(WorkerStatus)
    cause = _("Held by: %s") % problem.lock_holder if is_named else ""
    advice = server_waits.advice(waits_for, problem.full_database)
    return _alert(problem, headline, f"{waited} {advice}".lstrip(), "", "", cause)


def _no_worker(problem: Problem, links: Links) -> Alert:
    if problem.is_read_only:
        return _of_workers(problem, links, _("The database is read-only."), str(READ_ONLY_ADVICE))
    if problem.wait is None:
        detail = _("Nothing starts until you start one with “manage.py tenantfair_worker”.")
        return _of_workers(problem, links, _("No worker is running."), detail)
    headline, detail = _("No worker serves some of your runs."), _("A run has waited for %s.")
    url = links.runs(state="due", tenant=problem.wait.scope_key)
    return _alert(problem, headline, _with_queue(detail % _span(problem), problem), _("Show due runs"), url)


def _queue_unserved(problem: Problem, links: Links) -> Alert:
    headline = _("No worker serves the queue %s.") % quoted((problem.wait and problem.wait.queue) or "")
    return _of_workers(problem, links, headline, _("A run has waited for %s.") % _span(problem))


def _stalled(problem: Problem, links: Links) -> Alert:
    span = duration(timedelta(seconds=problem.value))
    headline = _("Work may be stalled.") if problem.is_warning else _("Work is stalled.")
    match problem.wait:
        case Wait(scope_key=scope_key) if problem.locked_by:
            detail = _with_tenant(str(LOCK_ADVICE), replace(problem, scope_key=scope_key), links)
            # An application's name can be a worker's id.
            cause = problem.locked_by if links.access.may_view(WorkerStatus) else ""
            headline, url = _("An open transaction locks the tenant."), links.tenant_page(scope_key)
            return _alert(problem, headline, detail, _("Open the tenant"), url, cause)
        case Wait(cause="paused", queue=queue):
            headline = _("The queue %s keeps being paused.") % quoted(queue or "")
            detail = _("None of its runs has completed for %s. Check the service that they call.") % span
            return _of_task(problem, links, headline, detail)
        case Wait(cause="workers_full"):
            text = _("All threads are busy or reserved, and a tenant has not been served for %s.")
        case Wait(cause="at_cap"):
            text = _("Tenants wait at a cap, and no run has ended or reported progress for %s.")
        case _:
            text = _(
                "A tenant has not been served for %s despite free threads. Run “manage.py tenantfair_doctor”."
            )
    return _of_threads(problem, links, headline, _with_queue(text % span, problem))


def _queue_late(problem: Problem, links: Links) -> Alert:
    queue, target = quoted(problem.name), duration(timedelta(seconds=problem.threshold))
    headline = _("The queue %s is late.") % queue
    detail = _("A run has waited for %(wait)s, and the target is %(target)s.")
    detail %= {"wait": _span(problem), "target": target}
    if links.access.is_limited:
        # They see neither the workers, nor whether other tenants are late.
        url = links.runs(state="due", queue=problem.name)
        return _alert(problem, headline, detail, _("Show due runs"), url)
    if problem.wait and problem.wait.cause == "no_worker":
        return _of_workers(problem, links, headline, f"{detail} {WORDING['no_worker'].advice[None] % queue}")
    if problem.scope_key is not None:
        text = _("No other tenant is late.")
        detail, url = _with_tenant(f"{detail} {text}", problem, links), links.tenant_page(problem.scope_key)
        return _alert(problem, headline, detail, _("Open the tenant"), url)
    if problem.slowdown:
        return _of_slowed_task(problem, links, headline, detail)
    detail = f"{detail} {WORDING['workers_full'].advice[None] % queue}"
    if problem.task_path:
        text = _("Most busy threads run one task. If it can wait, pause it instead.")
        if_long = _("A pause frees no thread, so if its runs are long, see “Cap long runs” in the manual.")
        return _of_task(problem, links, headline, f"{detail} {text} {if_long}")
    return _of_workers(problem, links, headline, detail)


def _of_slowed_task(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    text = _("The runs of one task take %s times as long as before. Find out why.")
    return _of_task(problem, links, headline, f"{detail} {text % number(round(problem.slowdown))}")


def _workers_behind(problem: Problem, links: Links) -> Alert:
    headline = _growth(problem) if problem.growth else _("The workers are behind.")
    detail = _with_queue(_("A run has waited for a thread for %s.") % _span(problem), problem)
    if problem.slowdown:
        return _of_slowed_task(problem, links, headline, detail)
    if problem.scope_key is not None:
        text = _(
            "Most due runs are one tenant's, and the others are served. Pause it if they are not wanted."
        )
        detail, url = _with_tenant(f"{detail} {text}", problem, links), links.tenant_page(problem.scope_key)
        return _alert(problem, headline, detail, _("Open the tenant"), url)
    return _of_threads(problem, links, headline, detail, _("Add workers or threads."))


def _of_threads(problem: Problem, links: Links, headline: str, detail: str, advice: str = "") -> Alert:
    """Return an alert about a wait. Long runs would fill new workers too, so they get other advice."""
    if not problem.has_long_runs:
        return _of_workers(problem, links, headline, f"{detail} {advice}".rstrip())
    # A worker with threads to lend logs nothing.
    is_logged = problem.wait and problem.wait.cause == "workers_full"
    logs = " " + _("To see where they are, search the workers' logs for “standstill”.") if is_logged else ""
    if name := _tenant(problem.held_by, links):
        text = _(
            "Long runs of the tenant %s hold the threads. If they hang, pause it and restart the workers."
        )
        url, cause = links.tenant_page(problem.held_by or ""), _cause(problem, links)
        return _alert(problem, headline, f"{detail} {text % name}{logs}", _("Open the tenant"), url, cause)
    advice = _("Long runs hold the threads. If they hang, pause their task and restart the workers.")
    return _of_task(problem, links, headline, f"{detail} {advice}{logs}")


def _of_task(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    if not problem.task_path:
        return _alert(problem, headline, detail, _("Show the tasks"), links.page(Task))
    url = links.page(Task, query=urlencode({"task": problem.task_path}))
    return _alert(problem, headline, detail, _("Open the task"), url, _cause(problem, links))


def _listener_down(problem: Problem, links: Links) -> Alert:
    detail = _("It finds work by polling, so runs start later.")
    return _of_workers(problem, links, _("A worker gets no notifications."), detail)


def _workers_retiring(problem: Problem, links: Links) -> Alert:
    detail = _("Workers that only wait for their last runs: %d.") % problem.value
    return _of_workers(problem, links, _("A worker is being stopped or replaced."), detail)


def _workers_dying(problem: Problem, links: Links) -> Alert:
    detail = _("%s were killed or crashed in the last hour. Check their logs and their memory limit.")
    return _of_workers(problem, links, _("Workers keep dying."), detail % _count(problem))


def _connections_scarce(problem: Problem, links: Links) -> Alert:
    detail = _(
        "Up to %(needed)d are needed, and it allows %(allowed)d. Raise its limit or run fewer threads."
    )
    detail %= {"needed": problem.value, "allowed": problem.threshold}
    return _of_workers(problem, links, _("The database may run out of connections."), detail)


def _old_snapshot(problem: Problem, links: Links) -> Alert:
    detail = _("Vacuum cannot remove %s dead rows until it ends.") % _count(problem)
    # An application's name can be a worker's id.
    cause = problem.name if links.access.may_view(WorkerStatus) else ""
    return _alert(problem, _("A long transaction slows the claims of busy tenants."), detail, "", "", cause)


def _expired_leases(problem: Problem, links: Links) -> Alert:
    headline = ngettext("%s lease has expired.", "%s leases have expired.", int(problem.value))
    detail = _("The worker has died or lost the database, and the run still holds its slot.")
    url = links.page(Lease) or links.runs(state="running")
    cause = _cause(problem, links)
    return _alert(problem, headline % _count(problem), detail, _("Show expired leases"), url, cause)


# Runs


def _cause(problem: Problem, links: Links) -> str:
    """Return the task and its error, for a user who may view runs."""
    parts = (problem.task_path, problem.error.removeprefix("builtins."))
    return printable(": ".join(filter(None, parts))) if links.access.may_view(Run) else ""


def _failures_rising(problem: Problem, links: Links) -> Alert:
    detail = ngettext(
        "%(runs)s run failed in the last %(minutes)d minutes.",
        "%(runs)s runs failed in the last %(minutes)d minutes.",
        int(problem.value),
    ) % {"runs": _count(problem), "minutes": RECENT_MINUTES}
    return _of_failures(problem, links, _("Failures are rising."), detail)


def _runs_failing(problem: Problem, links: Links) -> Alert:
    span = duration(timezone.now() - problem.since if problem.since else None)
    detail = _("%(runs)s runs failed in the last %(span)s.") % {"runs": _count(problem), "span": span}
    name = _tenant(problem.scope_key, links)
    headline = _("Runs of the tenant %s keep failing.") % name if name else _("Runs keep failing.")
    return _of_failures(problem, links, headline, detail)


def _of_failures(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    url = links.runs(state="failed", tenant=problem.scope_key, period=problem.since and (problem.since, None))
    return _alert(problem, headline, detail, _("Show failed runs"), url, _cause(problem, links))


def _runs_poisoned(problem: Problem, links: Links) -> Alert:
    headline = ngettext("%s run is poisoned.", "%s runs are poisoned.", int(problem.value)) % _count(problem)
    text = _("Its task may kill its process. Fix it, then retry or cancel.")
    detail = _with_tenant(
        f"{text} {behind_sentence(problem.behind)}" if problem.behind else text, problem, links
    )
    url = links.runs(state="poisoned")
    return _alert(problem, headline, detail, _("Show poisoned runs"), url, _cause(problem, links))


def _task_not_runnable(problem: Problem, links: Links) -> Alert:
    is_missing = problem.error == "builtins.ImportError"
    headline = _("Workers cannot import a task.") if is_missing else _("Workers cannot start a task.")
    detail = ngettext(
        "%s run was given back. Deploy code that fits and run it now, or cancel it.",
        "%s runs were given back. Deploy code that fits and run them now, or cancel them.",
        int(problem.value),
    )
    return _of_retries(problem, links, headline, detail)


def _retry_loop(problem: Problem, links: Links) -> Alert:
    detail = ngettext(
        "%s unfinished run keeps failing.",
        "%s unfinished runs keep failing.",
        int(problem.value),
    )
    return _of_retries(problem, links, _("Runs fail in a loop."), detail)


def _runs_snoozing(problem: Problem, links: Links) -> Alert:
    detail = _("%s runs start again and again, and their task completes none. Check what they wait for.")
    detail = _with_tenant(detail % _count(problem), problem, links)
    return _of_task(problem, links, _("Runs keep snoozing."), detail)


def _of_retries(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    # With the tenant, the list finds them behind the backlogs of others.
    url = links.runs(state="retrying", task=problem.task_path, tenant=problem.scope_key)
    cause = _cause(problem, links)
    detail = _with_tenant(detail % _count(problem), problem, links)
    return _alert(problem, headline, detail, _("Show retrying runs"), url, cause)


def _slow_run(problem: Problem, links: Links) -> Alert:
    headline = _("A run has been running for %s.") % _span(problem)
    detail = _with_tenant(_("If it is stuck, cancel it and give its task a time limit."), problem, links)
    url = links.page(Run, "change", problem.pk)
    return _alert(problem, headline, detail, _("Open the run"), url, _cause(problem, links))


def _long_at_cap(problem: Problem, links: Links) -> Alert:
    if problem.wait and problem.wait.cause == "behind_key":
        scope_key, advice = problem.wait.scope_key, WORDING["behind_key"].advice["tenant"]
        detail = _("A run has waited for %s.") % _span(problem)
        detail = _with_tenant(f"{detail} {advice}", replace(problem, scope_key=scope_key), links)
        url = links.runs(state="waiting", tenant=scope_key)
        return _alert(problem, _("Runs wait behind a serial key."), detail, _("Show waiting runs"), url)
    if problem.wait and problem.held_by is not None:
        headline = _("The queue %s is at its shared cap.") % quoted(problem.wait.queue or "")
        return _of_threads(
            problem, links, headline, _("A run has waited for a thread for %s.") % _span(problem)
        )
    detail = _("A run has waited for %s, while threads are free.") % _span(problem)
    detail += f" {_growth(problem)}" if problem.growth else ""
    if (why := _limit_of(problem, links)) is None:
        return _alert(
            problem, _("A limit holds runs back."), detail, _("Show due runs"), links.runs(state="due")
        )
    if why.limited_by == "queue_limit":
        detail = f"{detail} {why.advice}"
        return _alert(problem, why.sentence, detail, _("Show the queues"), links.page(Queue))
    scope_key, headline = why.tenant_id or TENANTLESS_SCOPE, why.sentence
    if links.access.may_view(Partition) and why.limited_by == "tenant":
        is_cap = why.reason == "at_cap"
        text = _("The tenant %s is at its cap.") if is_cap else _("The tenant %s is at its rate limit.")
        headline = text % scope_label(scope_key)
    else:
        detail = _with_tenant(detail, replace(problem, scope_key=scope_key), links)
    return _alert(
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


def _runs_expired(problem: Problem, links: Links) -> Alert:
    text = ngettext(
        "%s run expired in the last hour.", "%s runs expired in the last hour.", int(problem.value)
    )
    detail = _with_tenant(_("A run that does not start in time is cancelled."), problem, links)
    url = links.runs(state="cancelled", error=problem.error, tenant=problem.scope_key)
    cause = _cause(replace(problem, error=""), links)
    return _alert(problem, text % _count(problem), detail, _("Show expired runs"), url, cause)


def _quota_full(problem: Problem, links: Links) -> Alert:
    is_full = problem.value >= problem.threshold
    headline = _("A backlog quota is full.") if is_full else _("A backlog quota is nearly full.")
    detail = _("Unfinished runs: %(runs)s of %(quota)s. Beyond that, enqueues are refused.")
    detail %= {"runs": _count(problem), "quota": number(int(problem.threshold))}
    url = links.tenant_page(problem.scope_key or "")
    return _alert(problem, headline, _with_tenant(detail, problem, links), _("Open the tenant"), url)


def _old_batch(problem: Problem, links: Links) -> Alert:
    headline = _("A batch has been open for %s.") % _span(problem)
    detail = _with_tenant(_("The batch's page says what it waits for."), problem, links)
    return _alert(problem, headline, detail, _("Open the batch"), links.page(Batch, "change", problem.name))


# Periodic tasks


def _schedule_not_firing(problem: Problem, links: Links) -> Alert:
    late = _("Its tick was due %s ago.") % duration(timezone.now() - problem.since) if problem.since else ""
    return _of_schedule(problem, links, _("A periodic task does not fire."), late)


def _schedule_failing(problem: Problem, links: Links) -> Alert:
    detail = _("Fix its task, then run it now.")
    return _of_schedule(problem, links, _("The runs of a periodic task all fail."), detail)


def _schedule_skipping(problem: Problem, links: Links) -> Alert:
    return _of_schedule(problem, links, _("A periodic task missed its last tick."), "")


def _schedule_unknown(problem: Problem, links: Links) -> Alert:
    detail = _("Restart them with these settings.")
    return _of_schedule(problem, links, _("Some workers lack a periodic task."), detail)


def _of_schedule(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    if problem.value > 1:
        detail = " ".join([detail, _("%s periodic tasks are affected.") % _count(problem)]).lstrip()
    page, cause, url = links.access.admin_of(PeriodicTask), "", ""
    if page and (
        problem.pk is None or page.get_queryset(links.access.request).filter(pk=problem.pk).exists()
    ):
        detail = _with_tenant(detail, problem, links) if problem.is_warning else detail
        cause = printable(f"{problem.name}: {problem.error.removeprefix('builtins.') or problem.task_path}")
        url = links.page(PeriodicTask, "change", problem.pk) if problem.pk else links.page(PeriodicTask)
        if problem.pk and problem.kind == "schedule_failing":
            # The list has its last runs, and "run now".
            url = links.page(PeriodicTask, query=urlencode({"q": problem.name}))
    return _alert(problem, headline, detail, _("Open the periodic task"), url, cause)


def _schedules_unchecked(problem: Problem, links: Links) -> Alert:
    detail = _("Grant the database role SELECT on %s.") % problem.name
    return _alert(problem, _("Periodic tasks are not checked."), detail, "", "")


# Pauses


def _domain_paused(problem: Problem, links: Links) -> Alert:
    headline = all_paused()
    return _alert(problem, headline, _origin(problem, links), _("Open the policy"), links.page(Policy))


def _queues_paused(problem: Problem, links: Links) -> Alert:
    headline = paused_queues(policy.get_default(using=links.access.using))
    return _alert(problem, headline, _origin(problem, links), _("Show the queues"), links.page(Queue))


def _tasks_paused(problem: Problem, links: Links) -> Alert:
    headline = ngettext("%s task is paused.", "%s tasks are paused.", int(problem.value)) % _count(problem)
    if links.access.may_view(Run) and not links.access.is_limited:
        headline = _("Paused tasks: %s.") % problem.name
    return _alert(problem, headline, _origin(problem, links), _("Show the tasks"), links.page(Task))


def _tenants_paused(problem: Problem, links: Links) -> Alert:
    if problem.scope_key is not None and links.access.may_view(Partition):
        headline = _("The tenant %s is paused.") % scope_label(problem.scope_key)
        remedy, url = _("Open the tenant"), links.tenant_page(problem.scope_key)
    else:
        text = ngettext("%s tenant is paused.", "%s tenants are paused.", int(problem.value))
        headline = text % _count(problem)
        remedy, url = _("Show paused tenants"), links.page(Partition, query="load=paused")
    detail = with_end(_origin(problem, links), problem.until, int(problem.value))
    return _alert(problem, headline, detail, remedy, url)


def _origin(problem: Problem, links: Links) -> str:
    text = origin_text(links.access, problem.origin, is_of_tenant=problem.kind == "tenants_paused")
    return " ".join([_("The oldest pause:"), text]) if text and problem.value > 1 else text


# Each kind that the default thresholds can give.
_WORDS: Final[Mapping[Kind, Callable[[Problem, Links], Alert]]] = {
    "no_worker": _no_worker,
    "queue_unserved": _queue_unserved,
    "stalled": _stalled,
    "queue_late": _queue_late,
    "expired_leases": _expired_leases,
    "failures_rising": _failures_rising,
    "runs_failing": _runs_failing,
    "runs_poisoned": _runs_poisoned,
    "task_not_runnable": _task_not_runnable,
    "retry_loop": _retry_loop,
    "schedule_not_firing": _schedule_not_firing,
    "schedule_failing": _schedule_failing,
    "domain_paused": _domain_paused,
    "queues_paused": _queues_paused,
    "tasks_paused": _tasks_paused,
    "tenants_paused": _tenants_paused,
    "slow_run": _slow_run,
    "workers_behind": _workers_behind,
    "long_at_cap": _long_at_cap,
    "runs_snoozing": _runs_snoozing,
    "runs_expired": _runs_expired,
    "quota_full": _quota_full,
    "old_batch": _old_batch,
    "connections_scarce": _connections_scarce,
    "old_snapshot": _old_snapshot,
    "listener_down": _listener_down,
    "workers_retiring": _workers_retiring,
    "workers_dying": _workers_dying,
    "schedule_skipping": _schedule_skipping,
    "schedule_unknown": _schedule_unknown,
    "schedules_unchecked": _schedules_unchecked,
}
