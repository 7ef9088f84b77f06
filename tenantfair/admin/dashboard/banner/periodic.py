"""The banner's lines about periodic tasks."""

from __future__ import annotations

from urllib.parse import urlencode

from django.utils import timezone
from django.utils.translation import gettext as _

from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import duration
from tenantfair.admin.dashboard.banner.alert import (
    Alert,
    alert_for,
    count_of,
    with_tenant,
)
from tenantfair.core.display import printable
from tenantfair.models import PeriodicTask
from tenantfair.monitoring import Problem


def schedule_not_firing(problem: Problem, links: Links) -> Alert:
    late = _("Its tick was due %s ago.") % duration(timezone.now() - problem.since) if problem.since else ""
    return _of_schedule(problem, links, _("A periodic task does not fire."), late)


def schedule_failing(problem: Problem, links: Links) -> Alert:
    detail = _("Fix its task, then run it now.")
    return _of_schedule(problem, links, _("The runs of a periodic task all fail."), detail)


def schedule_skipping(problem: Problem, links: Links) -> Alert:
    return _of_schedule(problem, links, _("A periodic task missed its last tick."), "")


def schedule_unknown(problem: Problem, links: Links) -> Alert:
    detail = _("Restart them with these settings.")
    return _of_schedule(problem, links, _("Some workers lack a periodic task."), detail)


def _of_schedule(problem: Problem, links: Links, headline: str, detail: str) -> Alert:
    if problem.value > 1:
        detail = " ".join([detail, _("%s periodic tasks are affected.") % count_of(problem)]).lstrip()
    page, cause, url = links.access.admin_of(PeriodicTask), "", ""
    if page and (
        problem.pk is None or page.get_queryset(links.access.request).filter(pk=problem.pk).exists()
    ):
        detail = with_tenant(detail, problem, links) if problem.is_warning else detail
        cause = printable(f"{problem.name}: {problem.error.removeprefix('builtins.') or problem.task_path}")
        url = links.page(PeriodicTask, "change", problem.pk) if problem.pk else links.page(PeriodicTask)
        if problem.pk and problem.kind == "schedule_failing":
            # The list has its last runs, and "run now".
            url = links.page(PeriodicTask, query=urlencode({"q": problem.name}))
    return alert_for(problem, headline, detail, _("Open the periodic task"), url, cause)


def schedules_unchecked(problem: Problem, links: Links) -> Alert:
    detail = _("Grant the database role SELECT on %s.") % problem.name
    return alert_for(problem, _("Periodic tasks are not checked."), detail, "", "")
