"""The page of queues: the depth, the oldest wait and the workers of each, its limit and its pause."""

from __future__ import annotations

from dataclasses import asdict
from datetime import timedelta
from typing import Any, Final
from urllib.parse import urlencode

from django import forms
from django.contrib import messages
from django.core.exceptions import BadRequest, PermissionDenied, ValidationError
from django.http import HttpResponse
from django.utils.html import format_html
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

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
from tenantfair.admin.base.causes import causes
from tenantfair.admin.base.counts import bounded_count, number
from tenantfair.admin.base.forms import RateField, WholeNumberField, cap_field, require_option_support
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.markup import STATE_LABELS, code, duration, highlight, link, with_detail
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.admin.base.versions import locked_policy, require_unchanged, version_field, version_of
from tenantfair.conf.queues import is_queue_name
from tenantfair.core.display import quoted
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Queue, WorkerStatus
from tenantfair.monitoring import Problem, Wait, breakdown, findings
from tenantfair.monitoring.breakdown import Breakdown
from tenantfair.policy import QueueLimit
from tenantfair.runs.explanation.capacity import Capacity, read_capacity
from tenantfair.utils.quantities import MAX_BURST

_COUNTED: Final = ("due", "running", "scheduled", "retrying")


class LimitForm(forms.Form):
    """The cap and the rate that all tenants share in one queue."""

    cap = cap_field(gettext_lazy("Cap"), gettext_lazy("The most runs in progress at a time."), required=False)
    rate = RateField(
        label=gettext_lazy("Rate"),
        help_text=gettext_lazy("Such as 500/m; also /s, /h and /d."),
        required=False,
    )
    burst = WholeNumberField(
        label=gettext_lazy("Burst"),
        help_text=gettext_lazy("How many runs the rate lets start at once after a quiet time."),
        required=False,
        min_value=1,
        max_value=MAX_BURST,
    )
    expected_version = version_field()

    def save(self, queue: str, using: str) -> bool:
        """Write the limit and return True, or add an error to the form."""
        try:
            require_option_support(using)
            wanted = {name: self.cleaned_data[name] for name in asdict(QueueLimit())}
            with locked_policy(using) as locked:
                stored = locked.queue_limits.get(queue, QueueLimit())
                texts = {"stored": _limit_text(stored), "wanted": _limit_text(QueueLimit(**wanted))}
                require_unchanged(self.cleaned_data["expected_version"], version_of(stored), **texts)
                if QueueLimit(**wanted) != stored:
                    policy.limit_queue(queue, using=using, **wanted)
        except ValidationError as error:
            self.add_error(None, error)
        except InvalidOption as error:  # the fields have checked all else
            if error.option == "queue":
                self.add_error("cap", _("The queue's name is too long for a limit."))
            else:
                self.add_error("burst", _("A burst needs a rate."))
        return not self.errors


class QueueAdminMixin(BreakdownAdminMixin[Queue]):
    """The queues that have runs, workers, a limit or a pause. Limited staff see those of their runs."""

    column = "queue_name"
    kind = "queue"

    def respond(self, access: Access, extra_context: dict[str, Any]) -> HttpResponse:
        request = access.request
        if (name := request.GET.get("limit")) is None:
            return super().respond(access, extra_context)
        if not self.has_pause_permission(request):
            raise PermissionDenied
        if not is_queue_name(name):
            raise BadRequest("not a name")
        stored = policy.get_default(using=access.using).queue_limits.get(name, QueueLimit())
        initial = {**asdict(stored), "expected_version": version_of(stored)}
        form = LimitForm(request.POST if request.method == "POST" else None, initial=initial)
        if form.is_valid() and form.save(name, access.using):
            text = _("The limit of %s was saved.") % quoted(name)
            return self.redirect_with(request, text, messages.SUCCESS)
        context = {
            "title": _("Limit of the queue %s") % quoted(name),
            "question": _("These limits hold for the whole queue. Leave a field empty for no limit."),
            "form": form,
            "button": _("Save"),
            "back_url": self.url("changelist"),
        }
        return self.render_page(request, "question.html", context | extra_context)

    def get_page(self, access: Access, figures: Breakdown) -> tuple[str, dict[str, Any]]:
        links, default = Links(access), policy.get_default(using=access.using)
        paused, limits = default.paused_queues, default.queue_limits
        may_limit, make_row = self.has_pause_permission(access.request), self.row_maker(access, default)
        waits, late, capacity = _waits_and_workers(access)
        oldest = {wait.queue: wait for wait in reversed(waits) if wait.queue is not None}
        names = {*figures.groups, *oldest}
        if capacity is not None:
            names.update(paused, limits, *(worker.queues or () for worker in capacity.workers))
        found, term = matching(access.request, names), access.request.GET.get("q", "").strip()
        # So that a queue can be paused or limited before its first run.
        found += [term] if may_limit and is_queue_name(term) and not found else []
        found.sort(
            key=lambda name: (
                name in late,
                name in paused,
                name in oldest,
                figures.groups[name].counts["due"],
            ),
            reverse=True,
        )
        listed = found[:LISTED]
        named = causes((oldest[name] for name in listed if name in oldest), of_queues=True)
        if "due" in figures.cut_short:
            own = [wait for wait in waits if wait.queue in listed]
            for name, depth in breakdown.depths(own, using=access.using).items():
                counts = figures.groups[name].counts
                counts["due"] = max(counts["due"], depth - counts["retrying"])

        def row(name: str) -> Row:
            cells: list[object] = [
                count_cell(figures.count(name, word), links, queue=name, state=word) for word in _COUNTED
            ]
            if behind := figures.groups[name].behind_keys:
                count = bounded_count(behind, is_exact="waiting" not in figures.cut_short)
                cells[0] = with_detail(cells[0], links.behind_keys(count, queue=name))
            wait = oldest.get(name)
            cells.append(format_html("{} {}", named[wait], duration(wait.wait)) if wait else "-")
            if name in late:
                cells[-1] = with_detail(cells[-1], _lateness(late[name]))
            if capacity is not None:
                cells += _workers(capacity, name, links)
                url = self.url("changelist", query=urlencode({"limit": name})) if may_limit else ""
                cells.append(link(_limit_text(limits.get(name, QueueLimit())), url))
            return make_row(name, link(code(name), links.runs(queue=name)), cells)

        labels = [_("queue"), *(STATE_LABELS[word] for word in _COUNTED), _("oldest wait")]
        labels += [] if capacity is None else [_("workers"), _("threads"), _("limit")]
        context = table(access.request, [(label, "") for label in labels], map(row, listed))
        return "breakdown.html", context | {"title": _("Queues"), "notes": notes(figures, len(found))}


class QueueAdmin(QueueAdminMixin, ThemedModelAdmin):
    """The queues on the default admin site."""


def _waits_and_workers(access: Access) -> tuple[list[Wait], dict[str, Problem], Capacity | None]:
    """Return the waits, the longest first, the late queues, and the workers if the user may know them."""
    waits, late, capacity = [], {}, None
    with unless_denied(access.using):
        among = access.unhidden_tenants if access.is_limited else None
        figures = monitoring.read(among=among, using=access.using)
        late = {each.name: each for each in findings.find(figures, kinds=["queue_late"])}
        waits = figures.waits() + [each.wait for each in late.values() if each.wait]
        waits.sort(key=lambda wait: wait.since)
        capacity = None if access.is_limited else read_capacity(access.using)
    return waits, late, capacity


def _lateness(problem: Problem) -> str:
    target = duration(timedelta(seconds=problem.threshold))
    if problem.is_warning:
        return _("a tenant is late: over %s") % target
    return highlight(_("late: over %s") % target)


def _limit_text(limit: QueueLimit) -> str:
    fields = LimitForm.base_fields
    parts = [f"{fields[name].label} {value}" for name, value in asdict(limit).items() if value]
    return ", ".join(parts) or _("not set")


def _workers(capacity: Capacity, queue: str, links: Links) -> list[object]:
    serving = capacity.serving(queue)
    count = link(number(len(serving)), links.page(WorkerStatus)) if serving else highlight(0)
    return [count, number(sum(worker.threads for worker in serving))]
