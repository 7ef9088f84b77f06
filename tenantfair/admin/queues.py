"""The page of queues: the depth, the oldest wait and the workers of each, and its pause."""

from __future__ import annotations

from typing import Any, ClassVar, Final

from django.utils.html import format_html
from django.utils.translation import gettext as _

from tenantfair import monitoring, policy
from tenantfair.admin.base.access import Access, unless_denied
from tenantfair.admin.base.breakdown import (
    LISTED,
    BreakdownAdminMixin,
    Row,
    count_cell,
    matching,
    notes,
    table,
)
from tenantfair.admin.base.counts import number
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import STATE_LABELS, cause_badge, code, duration, highlight, link
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.models import Queue, WorkerStatus
from tenantfair.monitoring import Wait, breakdown
from tenantfair.monitoring.breakdown import Breakdown
from tenantfair.runs.capacity import Capacity, read_capacity

_COUNTED: Final = ("due", "running", "scheduled", "retrying")


class QueueAdminMixin(BreakdownAdminMixin[Queue]):
    """The queues that have runs, workers or a pause. Limited staff see those of their runs."""

    column = "queue_name"
    switches: ClassVar = {"pause": policy.pause_queue, "resume": policy.resume_queue}

    def get_page(self, access: Access, figures: Breakdown) -> tuple[str, dict[str, Any]]:
        links, paused = Links(access), policy.get_default(using=access.using).paused_queues
        waits, capacity = _waits_and_workers(access)
        oldest = {wait.queue: wait for wait in reversed(waits) if wait.queue is not None}
        names = {*figures.groups, *oldest}
        if capacity is not None:
            names.update(paused, *(worker.queues or () for worker in capacity.workers))
        found = matching(access.request, names)
        found.sort(
            key=lambda name: (name in paused, name in oldest, figures.groups[name].counts["due"]),
            reverse=True,
        )
        listed = found[:LISTED]
        if "due" in figures.cut_short:
            own = [wait for wait in waits if wait.queue in listed]
            for name, depth in breakdown.depths(own, using=access.using).items():
                counts = figures.groups[name].counts
                counts["due"] = max(counts["due"], depth)

        def row(name: str) -> Row:
            cells: list[object] = [
                count_cell(figures.count(name, word), links, queue=name, state=word) for word in _COUNTED
            ]
            wait = oldest.get(name)
            cells.append(format_html("{} {}", cause_badge(wait.cause), duration(wait.wait)) if wait else "-")
            if capacity is not None:
                cells += _workers(capacity, name, links)
            return Row(name, link(code(name), links.runs(queue=name)), name in paused, cells)

        labels = [_("queue"), *(STATE_LABELS[word] for word in _COUNTED), _("oldest wait")]
        labels += [] if capacity is None else [_("workers"), _("threads")]
        context = table(access.request, [(label, "") for label in labels], map(row, listed))
        return "breakdown.html", context | {"title": _("Queues"), "notes": notes(figures, len(found))}


class QueueAdmin(QueueAdminMixin, ThemedModelAdmin):
    """The queues on the default admin site."""


def _waits_and_workers(access: Access) -> tuple[list[Wait], Capacity | None]:
    """Return the dashboard's waits, the longest first, and the workers if the user may know them."""
    waits, capacity = [], None
    with unless_denied(access.using):
        among = access.unhidden_tenants if access.is_limited else None
        waits = sorted(monitoring.read(among=among, using=access.using).waits(), key=lambda wait: wait.since)
        capacity = None if access.is_limited else read_capacity(access.using)
    return waits, capacity


def _workers(capacity: Capacity, queue: str, links: Links) -> list[object]:
    serving = capacity.serving(queue)
    count = link(number(len(serving)), links.page(WorkerStatus)) if serving else highlight(0)
    return [count, number(sum(worker.threads for worker in serving))]
