"""A line of the banner, and the words that many lines share."""

from __future__ import annotations

from datetime import timedelta
from typing import Literal, NamedTuple

from django.utils.translation import gettext as _

from tenantfair.admin.base.counts import bounded_count, number
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import duration, scope_label
from tenantfair.core.display import printable, quoted
from tenantfair.models import Partition, Run
from tenantfair.monitoring import Problem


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


def alert_for(problem: Problem, headline: str, detail: str, remedy: str, url: str, cause: str = "") -> Alert:
    level: Literal["error", "warning"] = "warning" if problem.is_warning else "error"
    return Alert(problem.kind, level, headline, detail, remedy, url, cause)


def count_of(problem: Problem) -> str:
    return number(bounded_count(int(problem.value), is_exact=not problem.is_lower_bound))


def span_of(problem: Problem) -> str:
    return duration(problem.wait.wait if problem.wait else timedelta(seconds=problem.value))


def tenant_name(scope_key: str | None, links: Links) -> str:
    return scope_label(scope_key) if scope_key and links.access.may_view(Partition) else ""


def with_tenant(detail: str, problem: Problem, links: Links) -> str:
    name = tenant_name(problem.scope_key, links)
    return " ".join([_("Tenant: %s.") % name, detail]).rstrip() if name else detail


def with_queue(detail: str, problem: Problem) -> str:
    queue = problem.wait and problem.wait.queue
    return " ".join([_("Queue: %s.") % quoted(queue), detail]) if queue else detail


def growth_of(problem: Problem) -> str:
    return _("The backlog grows by %s runs a minute.") % number(round(problem.growth))


def cause_of(problem: Problem, links: Links) -> str:
    """Return the task and its error, for a user who may view runs."""
    parts = (problem.task_path, problem.error.removeprefix("builtins."))
    return printable(": ".join(filter(None, parts))) if links.access.may_view(Run) else ""
