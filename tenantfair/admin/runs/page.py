"""The admin for runs, which can be viewed, cancelled and retried, but not edited."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from django.contrib import admin
from django.db.models import Func, QuerySet, TextField
from django.db.models.functions import Cast, Left, Length
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.text import Truncator
from django.utils.timezone import now
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.base.access import Access
from tenantfair.admin.base.databases import url_name
from tenantfair.admin.base.links import quoted_id, to_scope_key
from tenantfair.admin.base.markup import (
    LONGEST_TEXT,
    block,
    code,
    duration,
    error_list,
    exact_time,
    json_block,
    link,
    moment,
    short_id,
    state_badge,
    tenant_cell,
    with_detail,
)
from tenantfair.admin.base.mixins import batched_path
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.admin.runs.actions import (
    ACTIONS,
    CANCEL,
    RETRY,
    RunActionsMixin,
    act_on_chosen,
    act_on_matching,
    action_on_all,
    confirmation_url,
    listed_state,
)
from tenantfair.admin.runs.filters import FILTERS, OLDER, PARAMETERS, SCOPE
from tenantfair.admin.runs.listing import RunChangeList, search_by_id
from tenantfair.core.display import printable
from tenantfair.db import Database
from tenantfair.models import Batch, Partition, Run
from tenantfair.runs.progress import stored_report
from tenantfair.runs.states import STATE_EXPRESSION, WORD_EXPRESSION

PAYLOAD: Final = ("args", "kwargs", "state", "result", "pending_signals")
# Lists do not load these columns. The claim token authorizes writes to a run, so no page loads it.
UNLISTED: Final = (*PAYLOAD, "errors", "worker_ids", "claim_token")

# The sections of a run's page.
_GENERAL: Final = (
    "whole_id",
    "standing",
    "tenant_link",
    "task",
    "last_duration",
    "queue_name",
    "priority",
    "backend",
)
_TIMES: Final = (
    "enqueued_at_shown",
    "wake_at_shown",
    "tenant_admitted_at_shown",
    "claimed_at_shown",
    "started_at_shown",
    "last_attempted_at_shown",
    "finished_at_shown",
    "updated_at_shown",
)
_ATTEMPTS: Final = (
    "claim_attempts",
    "failures",
    "retry_limit",
    "claim_abandons",
    "checkpoint_seq",
    "poisoned_at_shown",
    "poison_reason",
    "workers",
)

EMPTY: Final = "-"
# The length to which an error's message is cut.
_LONGEST_IN_LIST: Final = 120
_LONGEST_ON_PAGE: Final = 500


def _excerpt(run: Run, field: str) -> SafeString:
    return json_block(vars(run)[f"{field}_start"], vars(run)[f"{field}_length"])


def _those_set(run: Run | None, *fields: str) -> list[str]:
    return [field for field in fields if getattr(run, field, None)]


def _to_the_second(field: str, label: Any = None) -> Callable[[Any, Run], str]:
    """Return a method that shows a time of the run with its seconds, which Django's format leaves out."""

    @admin.display(description=label or getattr(Run, field).field.verbose_name)
    def display(page: Any, run: Run) -> str:
        when = getattr(run, field)
        return EMPTY if when is None else exact_time(when)

    return display


class RunAdminMixin(RunActionsMixin[Run]):
    """Runs to read, with actions under `cancel_run` and `retry_run`, and payloads under `view_payload`."""

    list_display = ("short_id", "state_since", "scope", "short_task", "last_error", "failed_attempts")
    list_display_links = ("short_id",)
    list_filter = FILTERS
    list_parameters = PARAMETERS | {OLDER}
    ordering = ("-id",)
    list_per_page = 50
    search_fields = ("run_id",)
    search_help_text = gettext_lazy("A run id, or its last eight digits.")
    actions = ("cancel_runs", "retry_runs")
    change_list_template = "tenantfair/admin/run_list.html"

    def has_payload_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.view_payload"))

    # Rows

    def get_queryset(self, request: HttpRequest) -> QuerySet[Run]:
        runs = super().get_queryset(request).defer(*UNLISTED)
        return runs.annotate(derived=STATE_EXPRESSION, word=WORD_EXPRESSION)

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> type[RunChangeList]:
        return RunChangeList

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[Run], search_term: str
    ) -> tuple[QuerySet[Run], bool]:
        return (search_by_id(queryset, search_term) if search_term else queryset), False

    def is_search(self, request: HttpRequest) -> bool:
        return super().is_search(request) or bool(request.GET.get(SCOPE))

    def finds(self, request: HttpRequest) -> bool:
        """Return whether this database has the run that is searched for, or else the tenant of the filter."""
        if super().is_search(request):
            return super().finds(request)
        scope_key = to_scope_key(request.GET[SCOPE])
        return Access(self.admin_site, request).tenants.filter(pk=scope_key).exists()

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> Run:
        run = super().get_object(request, object_id, from_field)
        # The database cuts the payloads, so that only what the page shows is sent.
        excerpts: dict[str, Func] = {}
        for field in self._payload(request):
            text = Cast(field, TextField())
            excerpts |= {f"{field}_start": Left(text, LONGEST_TEXT), f"{field}_length": Length(text)}
        row = Run.objects.using(run._state.db).filter(pk=run.pk)
        shows_progress = run.claimed_at and Database(row.db).value("may_read_progress")
        progress = {"report": stored_report()} if shows_progress else {}
        details: Any = row.values("errors", "worker_ids", **excerpts, **progress).first()
        if details is None:
            raise Http404
        if details.get("report") and not self.has_payload_permission(request):
            details["report"]["message"] = ""
        tenant_url = self.link_to(request, Partition, url_name(Partition, "change"), quoted_id(run.scope_key))
        batch_url = run.batch_id and self.link_to(
            request, Batch, url_name(Batch, "change"), str(run.batch_id)
        )
        vars(run).update(details, tenant_url=tenant_url, batch_url=batch_url)
        return run

    def _payload(self, request: HttpRequest) -> tuple[str, ...]:
        return PAYLOAD if self.has_payload_permission(request) else ()

    # Pages

    def get_urls(self) -> list[URLPattern]:
        bulk = [
            batched_path(
                self,
                f"{action.transition.name}-matching/",
                partial(act_on_matching, self, action),
                action.bulk_view,
            )
            for action in ACTIONS
        ]
        return [*bulk, *super().get_urls()]

    def get_fieldsets(self, request: HttpRequest, obj: Run | None = None) -> Any:
        errors = "errors_in_full" if self.has_payload_permission(request) else "errors_in_short"
        progress = ("progress",) if obj is not None and vars(obj).get("report") else ()
        batch = ("batch_link",) if obj is not None and obj.batch_id else ()
        times = [f"{field}_shown" for field in _those_set(obj, "tick", "expires_at")]
        sections = [
            (None, {"fields": (*_GENERAL, *batch, *progress)}),
            (_("Times"), {"fields": (*times, *_TIMES)}),
            (_("Attempts"), {"fields": (*_ATTEMPTS, errors)}),
        ]
        if payload := self._payload(request):
            # A key is made from the arguments, so it needs the same permission.
            keys = _those_set(obj, "unique_key", "debounce_key")
            sections.append((_("Payload"), {"fields": (*keys, *(f"{field}_shown" for field in payload))}))
        return sections

    def render_change_form(
        self,
        request: HttpRequest,
        context: dict[str, Any],
        add: bool = False,
        change: bool = False,
        form_url: str = "",
        obj: Run | None = None,
    ) -> HttpResponse:
        context["tools"] = [
            (action.name, action.tool)
            for action in ACTIONS
            if action.is_allowed(self, request) and obj is not None and listed_state(obj) in action.states
        ]
        if obj is not None:
            context["scope_url"] = vars(obj).get("tenant_url")
            context["last_error"] = _last_error(obj, with_message=self.has_payload_permission(request))
        return super().render_change_form(request, context, add, change, form_url, obj)

    # Actions

    def response_action(
        self, request: HttpRequest, queryset: QuerySet[Run], *where: Any, **location: Any
    ) -> HttpResponse | None:
        """Send Django's "select all" to the action on all runs that match, which has no limit."""
        if action := action_on_all(self, request):
            return HttpResponseRedirect(confirmation_url(self, request, action))
        return super().response_action(request, queryset, *where, **location)

    @admin.action(permissions=["cancel"], description=gettext_lazy("Cancel the chosen runs"))
    def cancel_runs(self, request: HttpRequest, queryset: QuerySet[Run]) -> HttpResponse | None:
        """Ask for confirmation, then cancel the chosen runs that have not finished."""
        return act_on_chosen(self, request, queryset, CANCEL)

    @admin.action(permissions=["retry"], description=gettext_lazy("Retry the chosen runs"))
    def retry_runs(self, request: HttpRequest, queryset: QuerySet[Run]) -> HttpResponse | None:
        """Ask for confirmation, then retry the chosen runs that are poisoned or have failed."""
        return act_on_chosen(self, request, queryset, RETRY)

    # Columns and fields

    tick_shown = _to_the_second("tick")
    expires_at_shown = _to_the_second("expires_at")
    enqueued_at_shown = _to_the_second("enqueued_at")
    wake_at_shown = _to_the_second("wake_at")
    tenant_admitted_at_shown = _to_the_second("tenant_admitted_at", gettext_lazy("given a slot at"))
    claimed_at_shown = _to_the_second("claimed_at", gettext_lazy("lease renewed at"))
    started_at_shown = _to_the_second("started_at")
    last_attempted_at_shown = _to_the_second("last_attempted_at")
    finished_at_shown = _to_the_second("finished_at")
    updated_at_shown = _to_the_second("updated_at")
    poisoned_at_shown = _to_the_second("poisoned_at")

    @admin.display(description=gettext_lazy("duration of the last attempt"))
    def last_duration(self, obj: Run) -> str:
        if obj.claimed_by is not None and obj.last_attempted_at is not None:
            return _("%(span)s so far") % {"span": duration(now() - obj.last_attempted_at)}
        if obj.finished_at is None or obj.last_attempted_at is None or obj.status == Run.Status.CANCELLED:
            return EMPTY
        return duration(obj.finished_at - obj.last_attempted_at)

    @admin.display(description=gettext_lazy("progress"))
    def progress(self, obj: Run) -> SafeString:
        report = vars(obj)["report"]
        count = report["done"] if report["total"] is None else _("%(done)s of %(total)s") % report
        return with_detail(format_html("{}", count), printable(report["message"]))

    @admin.display(description=gettext_lazy("run"))
    def short_id(self, obj: Run) -> SafeString:
        return short_id(obj.run_id)

    @admin.display(description=gettext_lazy("run id"))
    def whole_id(self, obj: Run) -> SafeString:
        return code(obj.run_id)

    @admin.display(description=gettext_lazy("state"))
    def standing(self, obj: Run) -> SafeString:
        state = state_badge(vars(obj)["word"])
        if obj.claimed_by is None:
            return state
        where = format_html(
            _("on {worker}, started {when}"),
            worker=printable(obj.claimed_by),
            when=moment(obj.last_attempted_at),
        )
        return with_detail(state, where)

    @admin.display(description=gettext_lazy("state"))
    def state_since(self, obj: Run) -> SafeString:
        if obj.wake_at is not None:
            when = format_html(_("due {when}"), when=moment(obj.wake_at))
        elif ended := obj.finished_at or obj.poisoned_at:
            when = moment(ended)
        else:
            return self.standing(obj)
        return with_detail(self.standing(obj), when)

    @admin.display(description=gettext_lazy("task"))
    def short_task(self, obj: Run) -> SafeString:
        module, _dot, name = obj.task_path.rpartition(".")
        label = with_detail(code(name), printable(module))
        return format_html('<span title="{}">{}</span>', printable(obj.task_path), label)

    @admin.display(description=gettext_lazy("last error"))
    def last_error(self, obj: Run) -> str:
        return _error_summary(obj) or EMPTY

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: Run) -> SafeString:
        return tenant_cell(obj.scope_key)

    @admin.display(description=gettext_lazy("tenant"))
    def tenant_link(self, obj: Run) -> SafeString:
        return link(self.scope(obj), vars(obj).get("tenant_url", ""))

    @admin.display(description=gettext_lazy("batch"))
    def batch_link(self, obj: Run) -> SafeString:
        stage = _("after its failure") if obj.batch_stage is None else _("stage %d") % obj.batch_stage
        return with_detail(link(code(obj.batch_id), vars(obj).get("batch_url", "")), stage)

    @admin.display(description=gettext_lazy("task"))
    def task(self, obj: Run) -> SafeString:
        return code(obj.task_path)

    @admin.display(description=gettext_lazy("enqueued"))
    def enqueued(self, obj: Run) -> SafeString:
        return moment(obj.enqueued_at)

    @admin.display(description=gettext_lazy("due or finished"))
    def due_or_finished(self, obj: Run) -> SafeString:
        return moment(obj.wake_at or obj.finished_at)

    @admin.display(description=gettext_lazy("failures"))
    def failed_attempts(self, obj: Run) -> int:
        return obj.failures

    @admin.display(description=gettext_lazy("workers"))
    def workers(self, obj: Run) -> str:
        return printable(", ".join(obj.worker_ids)) or EMPTY

    @admin.display(description=gettext_lazy("earlier errors"))
    def errors_in_full(self, obj: Run) -> str | SafeString:
        return error_list(obj.errors[:-1], with_traceback=True) or EMPTY

    @admin.display(description=gettext_lazy("earlier errors"))
    def errors_in_short(self, obj: Run) -> str | SafeString:
        return error_list(obj.errors[:-1], with_traceback=False) or EMPTY

    @admin.display(description=gettext_lazy("arguments"))
    def args_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "args")

    @admin.display(description=gettext_lazy("keyword arguments"))
    def kwargs_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "kwargs")

    @admin.display(description=gettext_lazy("saved state"))
    def state_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "state")

    @admin.display(description=gettext_lazy("result"))
    def result_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "result")

    @admin.display(description=gettext_lazy("pending signals"))
    def pending_signals_shown(self, obj: Run) -> SafeString:
        return _excerpt(obj, "pending_signals")


class RunAdmin(RunAdminMixin, ThemedModelAdmin):
    """The runs on the default admin site."""


def message_of(class_path: str, traceback: str) -> str:
    """Return the first line of the exception's message, or else the last line of the traceback."""
    lines = [line for line in traceback.split("\n") if line.strip()]
    # A traceback omits these two module names, and indents the members of an exception group with `|`.
    name = class_path.removeprefix("builtins.").removeprefix("__main__.")
    for line in reversed(lines):
        start, _colon, message = line.lstrip(" |").partition(": ")
        if start == name:
            return message
    return lines[-1].strip() if lines else ""


def _last_error(run: Run, *, with_message: bool) -> dict[str, str]:
    """Return the class of a run's last error and, on demand, its message and traceback; empty without one."""
    if not run.errors:
        return {}
    class_path, traceback = (run.errors[-1].get(key, "") for key in ("exception_class_path", "traceback"))
    error = {"class_path": printable(class_path)}
    if with_message:
        message = Truncator(message_of(class_path, traceback)).chars(_LONGEST_ON_PAGE)
        error |= {"message": printable(message), "traceback": block(traceback)}
    return error


def _error_summary(run: Run) -> SafeString | None:
    """Return a list's cell for the last error, from the annotations of `RunChangeList`; None without one."""
    class_path = vars(run).get("error_class")
    if not class_path:
        return format_html("{}", printable(run.poison_reason)) if run.poison_reason else None
    message = message_of(class_path, vars(run)["traceback_end"] or "")
    return format_html(
        '<code class="tenantfair-code" title="{}">{}</code> <span class="tenantfair-detail">{}</span>',
        printable(class_path),
        printable(class_path.rpartition(".")[2]),
        printable(Truncator(message).chars(_LONGEST_IN_LIST)),
    )
