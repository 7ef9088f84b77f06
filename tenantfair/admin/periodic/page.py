"""The list of both kinds of periodic task with how they fare, the page of a row, and "run now"."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import nullcontext
from datetime import datetime
from functools import partial
from typing import Any, ClassVar, Final
from urllib.parse import urlencode
from uuid import uuid4, uuid5

from django.conf import settings
from django.contrib import admin, messages
from django.contrib.admin.actions import delete_selected
from django.contrib.admin.options import IS_POPUP_VAR
from django.contrib.admin.utils import unquote
from django.contrib.auth import get_permission_codename
from django.core.exceptions import PermissionDenied, ValidationError
from django.db import IntegrityError, transaction
from django.db.models import Q, QuerySet
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern
from django.utils import timezone
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair import audit
from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access, acting_user, unless_denied
from tenantfair.admin.base.customers import hides_tenants
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import typed_tenant
from tenantfair.admin.base.links import Links, shown_tenant
from tenantfair.admin.base.markup import (
    STATE_LABELS,
    badge,
    code,
    highlight,
    link,
    moment,
    state_badge,
    task_name,
)
from tenantfair.admin.base.mixins import BoundedAdminMixin, Gone, batched_path, is_confirmed
from tenantfair.admin.base.theme import STYLE_SHEETS, ThemedModelAdmin
from tenantfair.admin.base.versions import VERSION_FIELD, require_unchanged, row_version, shown_version
from tenantfair.admin.periodic.changes import EDITED, guarded, locked, record_change, version
from tenantfair.admin.periodic.forms import PAYLOAD, OnceForm, PeriodicTaskForm, only_for
from tenantfair.compat import AnyTask
from tenantfair.conf import get_settings
from tenantfair.core.cron import misleading_step
from tenantfair.core.display import printable, quoted
from tenantfair.db import Database
from tenantfair.models import AuditEntry, PeriodicTask, Run
from tenantfair.periodic import by_hand, status
from tenantfair.periodic.schedules import Every
from tenantfair.periodic.status import Status
from tenantfair.periodic.ticker import summary
from tenantfair.policy.similar import is_known

# The methods that show a field with its invisible characters escaped.
_ESCAPED: Final = {"tenant": "scope", "name": "label"}
# Why "run now" gave a tenant no run, by `Outcome.result`.
_LEFT_OUT: Final = {
    "absorbed": gettext_lazy("Left out, because an unfinished run has the unique key"),
    "blocked": gettext_lazy("Left out, because a poisoned run has the unique key"),
    "full": gettext_lazy("Left out, because the backlog is full"),
    "busy": gettext_lazy("Left out, because of a lock or a move"),
    "repeated": gettext_lazy("Left out, because this page has run them already"),
    "failed": gettext_lazy("Refused by the database"),
}
# Stands in for a row that was deleted while its page was read.
_DELETED: Final = Status(name="", row_id=None, task_path="", tenant=None)


class PeriodicTaskAdminMixin(BoundedAdminMixin[PeriodicTask]):
    """Periodic tasks, under Django's four permissions of the model.

    A `get_queryset` that limits staff to some tenants also limits the tenants that they can enter.
    """

    # The tasks, or their dotted paths, that such staff may schedule with arguments of their choice.
    schedulable_tasks: Collection[str | AnyTask] = ()
    obeys_limits = False
    form = PeriodicTaskForm
    actions = ("run_now", "delete_selected")
    change_form_template = "tenantfair/admin/periodic_form.html"
    change_list_template = "tenantfair/admin/periodic_list.html"
    list_display = ("label", "scope", "short_task", "schedule", "enabled", "next_tick", "last_outcome")
    list_filter = ("enabled",)
    list_parameters: ClassVar = frozenset({"enabled__exact"})
    ordering = ("tenant", "name")
    readonly_fields = ("next_tick", "last_tick", "last_outcome")
    search_fields = ("tenant",)
    search_help_text = gettext_lazy("A whole tenant id, or a part of a name or task.")
    search_help_without_tenants = gettext_lazy("A part of a name or task.")

    class Media:
        css: ClassVar = {"all": [*STYLE_SHEETS, "tenantfair/tables.css"]}

    def get_urls(self) -> list[URLPattern]:
        return [batched_path(self, "run-entry/", self.run_entry_view, "run_entry"), *super().get_urls()]

    def get_queryset(self, request: HttpRequest) -> QuerySet[PeriodicTask]:
        return super().get_queryset(request).defer(*PAYLOAD)

    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> PeriodicTask:
        row = super().get_object(request, object_id, from_field)
        self._attach_status(request, [row])
        return row

    def get_changelist_instance(self, request: HttpRequest) -> Any:
        changelist = super().get_changelist_instance(request)
        changelist.title = changelist.title if changelist.is_popup else _("Periodic tasks")
        self._attach_status(request, changelist.result_list)
        if self._sees_entries(request) and not changelist.is_popup:
            links, may_run = Links(Access(self.admin_site, request)), self.has_change_permission(request)
            changelist.entries = [
                _entry(
                    each,
                    links,
                    self.url("run_entry", query=urlencode({"name": each.name})) if may_run else "",
                )
                for each in status.of_entries(using=current_alias())
            ]
        return changelist

    def _attach_status(self, request: HttpRequest, rows: Iterable[Any]) -> None:
        links = Links(Access(self.admin_site, request))
        found = {
            each.row_id: each for each in status.of_rows([row.pk for row in rows], using=current_alias())
        }
        for row in rows:
            row.status, row.links = found.get(row.pk, _DELETED), links

    def _sees_entries(self, request: HttpRequest) -> bool:
        """Return whether the user sees all tenants, as the entries of the settings concern any."""
        is_limited = (
            self.get_queryset(request).query.has_filters() or Access(self.admin_site, request).is_limited
        )
        return not is_limited

    @admin.action(description=gettext_lazy("Run the chosen periodic tasks now"), permissions=["change"])
    def run_now(self, request: HttpRequest, queryset: QuerySet[PeriodicTask]) -> HttpResponse | None:
        if not is_confirmed(request):
            return self.confirmation(
                request,
                action="run_now",
                title=_("Run now"),
                question=_("Enqueue a run of each of these now?"),
                explanation=_("The next tick stays as it is."),
                possible=True,
                form=OnceForm(),
                columns=[_("name"), _("tenant"), _("task")],
                rows=[
                    {"object_id": row.pk, "cells": [self.label(row), self.scope(row), task_name(row.task)]}
                    for row in queryset
                ],
            )
        results: Counter[str] = Counter()
        for row in queryset.defer(None):
            fire = partial(by_hand.fire_row, row, using=current_alias())
            results += self._fire(request, fire, row.name, row.task, row.tenant)
        self._report(request, results)
        return None

    def run_entry_view(self, request: HttpRequest) -> HttpResponse:
        """Ask whether to fire an entry of the settings now, and do so on a POST."""
        if not (self.has_change_permission(request) and self._sees_entries(request)):
            raise PermissionDenied
        name, back = request.GET.get("name", ""), self.url("changelist")
        if not isinstance(entry := get_settings().periodic.get(name), Mapping):
            raise Gone
        if request.method == "POST":
            fire = partial(by_hand.fire_entry, name)
            self._report(request, self._fire(request, fire, name, str(entry.get("task")), None))
            return HttpResponseRedirect(back)
        context = {
            "title": _("Run now"),
            "question": _("Enqueue a run for each tenant of this entry now?"),
            "facts": [(_("name"), name), (_("task"), code(entry.get("task")))],
            "notes": [_("The next tick stays as it is.")],
            "form": OnceForm(),
            "button": _("Run now"),
            "back_url": back,
        }
        return self.render_page(request, "question.html", context)

    def _fire(
        self,
        request: HttpRequest,
        fire: Callable[[], Counter[str]],
        name: str,
        task: str,
        scope_key: str | None,
    ) -> Counter[str]:
        """Call `fire` once for each confirmation, and record it in the history or show its error."""
        form, facts = OnceForm(request.POST), {"periodic_task": name, "task": task}
        once = (form.is_valid() and form.cleaned_data["once"]) or uuid4()
        entry_id, entry = uuid5(once, repr((scope_key, name))), AuditEntry.objects.none()
        try:
            with unless_denied(current_alias()):
                audit.record(
                    "run_now", using=current_alias(), scope_key=scope_key, after=facts, entry_id=entry_id
                )
                entry = AuditEntry.objects.using(current_alias()).filter(pk=entry_id)
        except IntegrityError:
            return Counter(repeated=1)
        try:
            with Database(current_alias()).savepoint():
                results = fire()
        except Exception as error:  # from the project's code too
            texts = {"name": quoted(name), "error": printable(summary(error))}
            self.message_user(request, _("%(name)s could not be run: %(error)s") % texts, messages.ERROR)
            results = Counter()
        with unless_denied(current_alias()):
            entry.update(after=facts | {"runs": results["new"]})
        return results

    def _report(self, request: HttpRequest, results: Counter[str]) -> None:
        text = ngettext("%d run was enqueued.", "%d runs were enqueued.", results["new"]) % results["new"]
        left_out = [f"{why}: {results[result]}." for result, why in _LEFT_OUT.items() if results[result]]
        level = messages.SUCCESS if results["new"] and not left_out else messages.WARNING
        self.message_user(request, " ".join([text, *left_out]), level)

    def has_delete_permission(self, request: HttpRequest, obj: PeriodicTask | None = None) -> bool:
        return bool(request.user.has_perm(f"tenantfair.{get_permission_codename('delete', self.opts)}"))

    def get_fields(self, request: HttpRequest, obj: PeriodicTask | None = None) -> Any:
        if obj is None:
            return EDITED
        if self.has_change_permission(request, obj):
            return (*EDITED, *self.readonly_fields)
        hidden = () if request.user.has_perm("tenantfair.view_payload") else PAYLOAD
        visible = (_ESCAPED.get(name, name) for name in EDITED if name not in hidden)
        return (*visible, *self.readonly_fields)

    def get_readonly_fields(self, request: HttpRequest, obj: PeriodicTask | None = None) -> Any:
        return (*super().get_readonly_fields(request, obj), *_ESCAPED.values())

    def get_form(self, request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
        form: Any = super().get_form(request, *args, **kwargs)
        form.visible = self.get_queryset(request)
        return self._limited(request, form)

    def get_changelist_form(self, request: HttpRequest, **kwargs: Any) -> Any:
        return self._limited(request, super().get_changelist_form(request, **kwargs))

    def _limited(self, request: HttpRequest, form: Any) -> Any:
        """Return the form for this user. Any task with any arguments could read another tenant's data."""
        form = guarded(form)
        if not hides_tenants(self.get_queryset(request)):
            return form
        return only_for(
            {each if isinstance(each, str) else each.module_path for each in self.schedulable_tasks}, form
        )

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        form = context["adminform"].form
        context["version_field"] = form[VERSION_FIELD]
        if "tenant" in form.fields and names.name_of(form.instance.tenant):
            form["tenant"].help_text = form.fields["tenant"].help_text = shown_tenant(form.instance.tenant)
        return super().render_change_form(request, context, *args, **kwargs)

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[PeriodicTask], search_term: str
    ) -> tuple[QuerySet[PeriodicTask], bool]:
        term = typed_tenant(search_term)
        if "\0" in term:
            return queryset.none(), False
        matches = (
            Q(tenant__in=[term, *names.search(term)]) | Q(name__icontains=term) | Q(task__icontains=term)
        )
        return (queryset.filter(matches) if term else queryset), False

    def save_model(self, request: HttpRequest, obj: PeriodicTask, form: Any, change: bool) -> None:
        obj.save(using=current_alias())
        record_change(form.stored if change else None, obj)
        if "cron" in form.changed_data and misleading_step(obj.cron):
            text = _(
                "A step such as */90 starts again with each hour, day, week, month or year, so the ticks are"
                " not that far apart. For even ticks, enter an interval instead."
            )
            self.message_user(request, text, messages.WARNING)
        if "tenant" in form.changed_data and obj.tenant and not is_known(obj.tenant, using=current_alias()):
            text = _("No run has named the tenant %s so far.") % (
                names.named(obj.tenant) or quoted(obj.tenant)
            )
            self.warn_with_near_matches(request, text, obj.tenant)

    def delete_model(self, request: HttpRequest, obj: PeriodicTask) -> None:
        # A router could send this to the row with the same key on another database.
        obj.delete(using=current_alias())
        record_change(obj, None)

    def delete_queryset(self, request: HttpRequest, queryset: QuerySet[PeriodicTask]) -> None:
        rows = list(queryset.defer(None))
        super().delete_queryset(request, queryset)
        for row in rows:
            record_change(row, None)

    def changelist_view(self, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        # With `list_editable`, Django validates the rows before it opens its transaction.
        with transaction.atomic(current_alias()) if "_save" in request.POST else nullcontext():
            return super().changelist_view(request, *args, **kwargs)

    def change_view(self, request: HttpRequest, object_id: str, *args: Any, **kwargs: Any) -> HttpResponse:
        """Show what was typed for a row that has been deleted, in the form that adds it again."""
        try:
            return super().change_view(request, object_id, *args, **kwargs)
        except Gone:
            if request.method != "POST" or not self.has_add_permission(request) or not shown_version(request):
                raise
            return self.add_view(request, self.url("add"))

    def delete_view(self, request: HttpRequest, object_id: str, *args: Any, **kwargs: Any) -> HttpResponse:
        if not self.has_delete_permission(request):
            raise PermissionDenied
        with acting_user(request), transaction.atomic(current_alias()):
            row = self.get_object(request, unquote(object_id))
            if not self.has_delete_permission(request, row):
                raise PermissionDenied
            return self._ask_to_delete(request, [row], request.get_full_path()) or super().delete_view(
                request, object_id, *args, **kwargs
            )

    @admin.action(description=gettext_lazy("Delete the chosen periodic tasks"), permissions=["delete"])
    def delete_selected(self, request: HttpRequest, queryset: QuerySet[PeriodicTask]) -> HttpResponse | None:
        with transaction.atomic(current_alias()):
            return self._ask_to_delete(request, list(queryset)) or delete_selected(self, request, queryset)

    def _ask_to_delete(
        self, request: HttpRequest, rows: list[PeriodicTask], url: str = ""
    ) -> HttpResponse | None:
        """Return the confirmation, unless the user has confirmed the rows as they are now."""
        rows, conflicts = locked(row.pk for row in rows), []
        for row in rows if is_confirmed(request) else ():
            try:
                stored = ", ".join(filter(None, [printable(row.name), self.schedule(row), row.task]))
                require_unchanged(
                    shown_version(request, row.pk), version(row), stored=stored, wanted=_("its deletion")
                )
            except ValidationError as error:
                conflicts.append(error.message)
        if is_confirmed(request) and not conflicts:
            return None
        counts = self.get_deleted_objects(rows, request)[1]
        return self.confirmation(
            request,
            action="delete_selected",
            post_url=url,
            is_popup=IS_POPUP_VAR in request.GET,
            title=_("Delete periodic tasks"),
            question=_("Delete these? Their runs stay."),
            explanation=", ".join(f"{name}: {count}" for name, count in counts.items()),
            conflicts=conflicts,
            possible=True,
            columns=[_("name"), _("tenant"), _("task"), _("schedule")],
            rows=[
                {
                    "object_id": row.pk,
                    "version": row_version(row.pk, version(row)),
                    "cells": [self.label(row), self.scope(row), task_name(row.task), self.schedule(row)],
                }
                for row in rows
            ],
        )

    @admin.display(description=gettext_lazy("name"))
    def label(self, obj: PeriodicTask) -> str:
        return printable(obj.name)

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: PeriodicTask) -> Any:
        return shown_tenant(obj.tenant)

    @admin.display(description=gettext_lazy("task"))
    def short_task(self, obj: Any) -> SafeString:
        return _task(obj.status, obj.links)

    @admin.display(description=gettext_lazy("schedule"))
    def schedule(self, obj: PeriodicTask) -> str:
        if obj.every is not None:
            return _every(obj.every)
        return f"{obj.cron} {obj.timezone}".strip()

    @admin.display(description=gettext_lazy("next tick"))
    def next_tick(self, obj: Any) -> SafeString:
        return _next_tick(obj.status)

    @admin.display(description=gettext_lazy("last tick"))
    def last_tick(self, obj: Any) -> SafeString:
        return _moment(obj.status.last_tick)

    @admin.display(description=gettext_lazy("last outcome"))
    def last_outcome(self, obj: Any) -> SafeString:
        return _outcome(obj.status, obj.links)


class PeriodicTaskAdmin(PeriodicTaskAdminMixin, ThemedModelAdmin):
    """The periodic tasks on the default admin site."""


def _entry(entry: Status, links: Links, run_url: str) -> dict[str, Any]:
    schedule = entry.schedule
    cells = [
        (_("task"), _task(entry, links)),
        (
            _("schedule"),
            _every(schedule.interval.total_seconds()) if isinstance(schedule, Every) else schedule or "-",
        ),
        (_("next tick"), _next_tick(entry)),
        (_("last tick"), _moment(entry.last_tick)),
        (_("last outcome"), _outcome(entry, links)),
    ]
    if get_settings().has_tenants:
        cells.insert(0, (_("tenant"), _("several") if entry.tenant is None else shown_tenant(entry.tenant)))
    return {"name": entry.name, "cells": cells, "run_url": run_url}


def _every(seconds: float) -> str:
    return _("every %(seconds)s s") % {"seconds": f"{seconds:.10g}"}


def _task(periodic: Status, links: Links) -> SafeString:
    return link(task_name(periodic.task_path), links.runs(task=periodic.task_path, tenant=periodic.tenant))


def _moment(when: datetime | None) -> SafeString:
    return moment(when if when is None or settings.USE_TZ else timezone.make_naive(when))


def _next_tick(periodic: Status) -> SafeString:
    if periodic.is_overdue:
        return format_html("{} {}", badge("failed", _("overdue")), _moment(periodic.next_tick))
    if not periodic.is_known:
        return highlight(_("No worker has this entry yet."))
    return _moment(periodic.next_tick)


def _outcome(periodic: Status, links: Links) -> SafeString:
    """Return the outcome of the latest run that has one, linked to it, and the error of firing."""
    known = [run for run in periodic.last_runs if run.outcome in STATE_LABELS]
    parts: list[str] = []
    if known:
        parts.append(link(state_badge(known[0].outcome), links.page(Run, query=f"q={known[0].run_id}")))
        if failed := sum(run.outcome in ("failed", "retrying") for run in known):
            parts.append(_("%(failed)d of the last %(runs)d failed") % {"failed": failed, "runs": len(known)})
    if periodic.error:
        parts.append(format_html('<span class="tenantfair-cause">{}</span>', printable(periodic.error)))
    return format_html_join(" ", "{}", zip(parts or ["-"]))
