"""The columns of the list of runs and the fields of a run's page."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final
from uuid import UUID

from django.contrib import admin
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.timezone import now
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin import run_errors, run_filters
from tenantfair.admin.markup import code, duration, error_list, exact_time, json_block, moment, state_badge
from tenantfair.admin.object_ids import scope_label
from tenantfair.admin.run_actions import derived
from tenantfair.core.display import printable
from tenantfair.models import Run

EMPTY: Final = "-"


def _excerpt(run: Run, field: str) -> SafeString:
    return json_block(vars(run)[f"{field}_start"], vars(run)[f"{field}_length"])


def _to_the_second(field: str, label: Any = None) -> Callable[[Any, Run], str]:
    """Return a method that shows a time of the run with its seconds, which Django's format leaves out."""

    @admin.display(description=label or getattr(Run, field).field.verbose_name)
    def shown(page: Any, run: Run) -> str:
        when = getattr(run, field)
        return EMPTY if when is None else exact_time(when)

    return shown


def short_id(run_id: UUID) -> SafeString:
    """Return the last digits of a run's id, with the whole id as their title."""
    end = run_id.hex[-run_filters.SHORT_ID_DIGITS :]
    return format_html('<code class="tenantfair-code" title="{}">…{}</code>', run_id, end)


class RunColumns:
    """The display methods of `RunAdminMixin`."""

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

    @admin.display(description=gettext_lazy("run"))
    def short_id(self, obj: Run) -> SafeString:
        return short_id(obj.run_id)

    @admin.display(description=gettext_lazy("run id"))
    def whole_id(self, obj: Run) -> SafeString:
        return code(obj.run_id)

    @admin.display(description=gettext_lazy("state"))
    def standing(self, obj: Run) -> SafeString:
        badge = state_badge(derived(obj))
        if obj.claimed_by is None:
            return badge
        where = format_html(
            _("on {worker}, started {when}"),
            worker=printable(obj.claimed_by),
            when=moment(obj.last_attempted_at),
        )
        return format_html('{} <span class="tenantfair-detail">{}</span>', badge, where)

    @admin.display(description=gettext_lazy("state"))
    def state_since(self, obj: Run) -> SafeString:
        if obj.wake_at is not None:
            when = format_html(_("due {when}"), when=moment(obj.wake_at))
        elif ended := obj.finished_at or obj.poisoned_at:
            when = moment(ended)
        else:
            return self.standing(obj)
        return format_html('{} <span class="tenantfair-detail">{}</span>', self.standing(obj), when)

    @admin.display(description=gettext_lazy("task"))
    def short_task(self, obj: Run) -> SafeString:
        module, _dot, name = obj.task_path.rpartition(".")
        return format_html(
            '<span title="{}">{} <span class="tenantfair-detail">{}</span></span>',
            printable(obj.task_path),
            code(name),
            printable(module),
        )

    @admin.display(description=gettext_lazy("last error"))
    def last_error(self, obj: Run) -> str:
        return run_errors.summary(obj) or EMPTY

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: Run) -> SafeString:
        return format_html(
            '<span class="tenantfair-scope" title="{0}">{0}</span>', scope_label(obj.scope_key)
        )

    @admin.display(description=gettext_lazy("tenant"))
    def tenant_link(self, obj: Run) -> SafeString:
        url = vars(obj).get("tenant_url")
        return format_html('<a href="{}">{}</a>', url, self.scope(obj)) if url else self.scope(obj)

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
