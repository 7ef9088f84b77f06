"""The banner's lines about pauses."""

from __future__ import annotations

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import policy
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import scope_label
from tenantfair.admin.base.pauses import all_paused, origin_text, paused_queues, with_end
from tenantfair.admin.dashboard.banner.alert import (
    Alert,
    alert_for,
    count_of,
)
from tenantfair.models import Partition, Policy, Queue, Run, Task
from tenantfair.monitoring import Problem


def domain_paused(problem: Problem, links: Links) -> Alert:
    headline = all_paused()
    return alert_for(problem, headline, _origin(problem, links), _("Open the policy"), links.page(Policy))


def queues_paused(problem: Problem, links: Links) -> Alert:
    headline = paused_queues(policy.get_default(using=links.access.using))
    return alert_for(problem, headline, _origin(problem, links), _("Show the queues"), links.page(Queue))


def tasks_paused(problem: Problem, links: Links) -> Alert:
    headline = ngettext("%s task is paused.", "%s tasks are paused.", int(problem.value)) % count_of(problem)
    if links.access.may_view(Run) and not links.access.is_limited:
        headline = _("Paused tasks: %s.") % problem.name
    return alert_for(problem, headline, _origin(problem, links), _("Show the tasks"), links.page(Task))


def tenants_paused(problem: Problem, links: Links) -> Alert:
    if problem.scope_key is not None and links.access.may_view(Partition):
        headline = _("The tenant %s is paused.") % scope_label(problem.scope_key)
        if problem.name:
            names = {"tenant": scope_label(problem.scope_key), "queues": problem.name}
            headline = _("The tenant %(tenant)s is paused in %(queues)s.") % names
        remedy, url = _("Open the tenant"), links.tenant_page(problem.scope_key)
    else:
        text = ngettext("%s tenant is paused.", "%s tenants are paused.", int(problem.value))
        if problem.name:
            text = ngettext(
                "%s tenant is paused in a queue.", "%s tenants are paused in a queue.", int(problem.value)
            )
        headline = text % count_of(problem)
        remedy, url = _("Show paused tenants"), links.page(Partition, query="load=paused")
    detail = with_end(_origin(problem, links), problem.until, int(problem.value))
    return alert_for(problem, headline, detail, remedy, url)


def _origin(problem: Problem, links: Links) -> str:
    text = origin_text(links.access, problem.origin, is_of_tenant=problem.kind == "tenants_paused")
    return " ".join([_("The oldest pause:"), text]) if text and problem.value > 1 else text
