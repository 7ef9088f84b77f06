"""The pages of workers: what each last reported, the runs that it executes, and the request to drain."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Final

from django.contrib import admin, messages
from django.db.models import Case, F, Q, QuerySet, Value, When
from django.db.models.functions import Now
from django.db.models.lookups import Exact
from django.http import HttpRequest, HttpResponse
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair.admin.base.access import Access
from tenantfair.admin.base.links import Links, shown_tenant
from tenantfair.admin.base.markup import badge, duration, exact_time, highlight, link, task_name, time_tag
from tenantfair.admin.base.mixins import ReadOnlyAdminMixin, is_confirmed
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.admin.base.theme import STYLE_SHEETS, ThemedModelAdmin
from tenantfair.core.display import printable
from tenantfair.db import Database
from tenantfair.models import Run, WorkerStatus
from tenantfair.models.monitoring import SILENCE_LIMIT
from tenantfair.monitoring.workers import ask_to_drain
from tenantfair.runs.states import IS_CLAIMED
from tenantfair.runs.successors import places

# The table below the list shows this many runs, from this many of the most recently seen workers.
LONGEST_RUNS: Final = 10
_SEARCHED_WORKERS: Final = 500
_RUNS_PER_ROW: Final = 3

_STATES: Final = {
    "alive": gettext_lazy("alive"),
    "asked": gettext_lazy("asked to drain"),
    "draining": gettext_lazy("draining"),
    "dead": gettext_lazy("dead"),
}
# These fields describe the work of all tenants, so limited staff do not see them.
_DOMAIN_FIELDS: Final = frozenset({"served_queues", "load", "reserve"})


@dataclass(frozen=True, slots=True)
class Running:
    """One run that a worker executes, formatted for display."""

    worker: WorkerStatus
    link: SafeString
    tenant: str
    since: str
    span: str


class WorkerAdminMixin(ReadOnlyAdminMixin[WorkerStatus]):
    """Read-only pages of workers. They show the runs that the site's run admin shows to the user."""

    actions = ("drain_workers",)
    change_list_template = "tenantfair/admin/worker_list.html"
    list_display = (
        "name",
        "state",
        "last_seen",
        "load",
        "longest_runs",
        "host_name",
        "served_queues",
        "version",
    )
    list_per_page = 50
    fields = readonly_fields = (
        *("name", "state", "last_seen", "load", "reserve", "all_runs", "served_queues"),
        *("listener", "started", "host_name", "pid", "version"),
    )

    class Media:
        css: ClassVar = {"all": [*STYLE_SHEETS, "tenantfair/workers.css"]}

    def has_drain_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may drain. A drain affects all tenants, so limited staff may not."""
        return request.user.has_perm("tenantfair.drain_worker") and not self._is_limited(request)

    def _is_limited(self, request: HttpRequest) -> bool:
        return Access(self.admin_site, request).is_limited

    def _visible(self, request: HttpRequest, names: Iterable[Any]) -> list[Any]:
        hidden = _DOMAIN_FIELDS if self._is_limited(request) else ()
        return [name for name in names if name not in hidden]

    def get_list_display(self, request: HttpRequest) -> Any:
        return self._visible(request, super().get_list_display(request))

    def get_fields(self, request: HttpRequest, obj: WorkerStatus | None = None) -> Any:
        return self._visible(request, super().get_fields(request, obj))

    def get_queryset(self, request: HttpRequest) -> QuerySet[WorkerStatus]:
        state = Case(
            When(seen_at__lte=Now() - SILENCE_LIMIT, then=Value("dead")),
            When(is_draining=True, then=Value("draining")),
            When(drain_requested_at__isnull=False, then=Value("asked")),
            default=Value("alive"),
        )
        workers = super().get_queryset(request).annotate(condition=state, silence=Now() - F("seen_at"))
        return workers.order_by(Exact(F("condition"), "dead"), "worker_id", "-started_at")

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> WorkerStatus:
        worker = super().get_object(request, object_id, from_field)
        self._attach_runs(request, [worker])
        return worker

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        changelist = super().get_changelist_instance(request)
        changelist.title = _("Workers")
        self._attach_runs(request, changelist.result_list)
        recent: Iterable[Any] = self.get_queryset(request).order_by("-seen_at")[:_SEARCHED_WORKERS]
        changelist.longest = self._running(request, recent, limit=LONGEST_RUNS)
        changelist.has_live_worker = any(worker.condition != "dead" for worker in recent)
        return changelist

    def _attach_runs(self, request: HttpRequest, workers: Iterable[Any]) -> None:
        running = self._running(request, workers)
        for worker in workers:
            worker.running = [run for run in running if run.worker is worker]

    def _running(
        self, request: HttpRequest, workers: Iterable[WorkerStatus], limit: int | None = None
    ) -> list[Running]:
        """Return the visible runs that `workers` reported and still execute, the longest first."""
        # If two workers with the same id report the same run, the later report wins.
        reporters = {
            (run_id, worker.worker_id): worker
            for worker in sorted(workers, key=lambda worker: worker.seen_at)
            for run_id in worker.run_ids
        }
        access = Access(self.admin_site, request)
        latest = {run_id: worker for (run_id, _name), worker in reporters.items()}
        stopping = places.executing(Database(access.using), latest)
        runs = (
            access.runs.filter(IS_CLAIMED | Q(run_id__in=stopping), run_id__in=list(latest))
            .order_by("last_attempted_at", "pk")
            .values_list("pk", "run_id", "claimed_by", "task_path", "scope_key", "last_attempted_at", Now())
        )
        found = []
        for pk, run_id, claimed_by, task_path, scope_key, since, now in runs:
            name = link(task_name(task_path), Links(access).page(Run, "change", pk))
            worker = reporters.get((str(run_id), claimed_by))
            if worker is None and run_id in stopping:
                worker, name = latest[str(run_id)], format_html("{} {}", name, highlight(_("yet to stop")))
            if worker is not None:
                times = exact_time(since) if since else "", duration(now - since if since else None)
                found.append(Running(worker, name, shown_tenant(scope_key), *times))
        return found[:limit]

    @admin.action(description=gettext_lazy("Ask the chosen workers to drain"), permissions=["drain"])
    def drain_workers(self, request: HttpRequest, queryset: QuerySet[Any]) -> HttpResponse | None:
        if not is_confirmed(request):
            return self._confirm_drain(request, list(queryset))
        if asked := ask_to_drain(queryset):
            text = ngettext("%d worker was asked to drain.", "%d workers were asked to drain.", asked)
            self.message_user(request, text % asked, messages.SUCCESS)
        else:
            self.message_user(request, _("None of the chosen workers is alive."), messages.WARNING)
        return None

    def _confirm_drain(self, request: HttpRequest, chosen: Sequence[Any]) -> HttpResponse:
        live = sum(worker.condition != "dead" for worker in chosen)
        question = ngettext("%d worker will be asked to drain.", "%d workers will be asked to drain.", live)
        return self.confirmation(
            request,
            action="drain_workers",
            title=_("Drain workers"),
            question=question % live,
            explanation=_(
                "A draining worker starts no more runs, gives its tasks until the drain timeout, and exits."
                " Its supervisor or process manager may then start a new one. This cannot be undone."
            ),
            possible=live,
            columns=[_("worker"), _("state"), _("host"), _("threads busy")],
            rows=[
                {
                    "object_id": worker.pk,
                    "cells": [
                        self.name(worker),
                        self.state(worker),
                        self.host_name(worker),
                        self.load(worker),
                    ],
                    "left_alone": worker.condition == "dead",
                }
                for worker in chosen
            ],
        )

    @admin.display(description=gettext_lazy("worker"))
    def name(self, worker: WorkerStatus) -> str:
        return printable(worker.worker_id)

    @admin.display(description=gettext_lazy("host"))
    def host_name(self, worker: WorkerStatus) -> str:
        return printable(worker.host)

    @admin.display(description=gettext_lazy("state"))
    def state(self, worker: Any) -> SafeString:
        return badge(f"worker-{worker.condition}", _STATES[worker.condition])

    @admin.display(description=gettext_lazy("last seen"))
    def last_seen(self, worker: Any) -> SafeString:
        return time_tag(exact_time(worker.seen_at), _("%(span)s ago") % {"span": duration(worker.silence)})

    @admin.display(description=gettext_lazy("started at"))
    def started(self, worker: WorkerStatus) -> str:
        return exact_time(worker.started_at)

    @admin.display(description=gettext_lazy("notifications"))
    def listener(self, worker: Any) -> str:
        if worker.condition == "dead":
            return "-"
        if worker.is_listening is None:
            return _("off; the worker polls")
        return _("arriving") if worker.is_listening else _("not arriving; the worker polls")

    @admin.display(description=gettext_lazy("queues"))
    def served_queues(self, worker: WorkerStatus) -> str:
        return _("all") if worker.queues is None else ", ".join(map(printable, worker.queues))

    @admin.display(description=gettext_lazy("threads busy"))
    def load(self, worker: WorkerStatus) -> str:
        is_reserve = worker.reserve == worker.threads
        text = _("%(busy)d of %(threads)d (reserve)") if is_reserve else _("%(busy)d of %(threads)d")
        return text % {"busy": worker.busy, "threads": worker.threads}

    @admin.display(description=gettext_lazy("running"))
    def longest_runs(self, worker: Any) -> SafeString | None:
        lines = [_line(run) for run in worker.running[:_RUNS_PER_ROW]]
        if more := len(worker.running[_RUNS_PER_ROW:]):
            text = ngettext("and %d more", "and %d more", more) % more
            lines.append(link(text, self.url("change", str(worker.pk))))
        return _stacked(lines)

    @admin.display(description=gettext_lazy("running"))
    def all_runs(self, worker: Any) -> str:
        return _stacked([_line(run) for run in worker.running]) or "-"


class WorkerAdmin(WorkerAdminMixin, ThemedModelAdmin):
    """The workers on the default admin site."""


def _line(run: Running) -> SafeString:
    line = format_html("{} · {}", time_tag(run.since, run.span), run.link)
    return format_html("{} · {}", line, run.tenant) if has_tenants() else line


def _stacked(lines: Sequence[SafeString]) -> SafeString | None:
    return format_html_join("", '<div class="tenantfair-running">{}</div>', zip(lines)) or None
