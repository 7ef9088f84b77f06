"""The pages of periodic tasks: an ordinary list and form, with the next and the last tick."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, ClassVar, Final

from django.contrib import admin
from django.contrib.auth import get_permission_codename
from django.db.models import Q, QuerySet
from django.http import HttpRequest
from django.utils import timezone
from django.utils.formats import date_format
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from tenantfair.admin.fields import typed_tenant
from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.object_ids import scope_label
from tenantfair.admin.periodic_forms import PeriodicTaskForm
from tenantfair.admin.shown import shown_database
from tenantfair.admin.theme import ThemedModelAdmin
from tenantfair.core.display import printable, quoted
from tenantfair.models import PeriodicTask
from tenantfair.periodic.entries import InvalidEntry, read_schedule
from tenantfair.policy.similar import is_known

_PAYLOAD: Final = ("args", "kwargs")
_EDITED: Final = ("tenant", "name", "task", *_PAYLOAD, "cron", "every", "timezone", "missed", "enabled")
# The methods that show a field with its invisible characters escaped.
_ESCAPED: Final = {"tenant": "scope", "name": "label"}


class PeriodicTaskAdminMixin(BoundedAdminMixin[PeriodicTask]):
    """Periodic tasks, under Django's four permissions of the model.

    A `get_queryset` that limits staff to some tenants also limits the tenants that they can enter.
    """

    form = PeriodicTaskForm
    list_display = ("label", "scope", "task", "schedule", "enabled", "next_tick", "last_tick", "last_error")
    list_filter = ("enabled",)
    list_parameters: ClassVar = frozenset({"enabled__exact"})
    ordering = ("tenant", "name")
    readonly_fields = ("next_tick", "last_tick", "last_error")
    search_fields = ("tenant",)
    search_help_text = _("A whole tenant id, or a part of a name or task.")

    def get_queryset(self, request: HttpRequest) -> QuerySet[PeriodicTask]:
        return super().get_queryset(request).defer(*_PAYLOAD)

    def has_delete_permission(self, request: HttpRequest, obj: PeriodicTask | None = None) -> bool:
        return bool(request.user.has_perm(f"tenantfair.{get_permission_codename('delete', self.opts)}"))

    def get_fields(self, request: HttpRequest, obj: PeriodicTask | None = None) -> Any:
        if obj is None:
            return _EDITED
        if self.has_change_permission(request, obj):
            return (*_EDITED, *self.readonly_fields)
        hidden = () if request.user.has_perm("tenantfair.view_payload") else _PAYLOAD
        shown = (_ESCAPED.get(name, name) for name in _EDITED if name not in hidden)
        return (*shown, *self.readonly_fields)

    def get_readonly_fields(self, request: HttpRequest, obj: PeriodicTask | None = None) -> Any:
        return (*super().get_readonly_fields(request, obj), *_ESCAPED.values())

    def get_form(self, request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
        form: Any = super().get_form(request, *args, **kwargs)
        form.visible = self.get_queryset(request)
        return form

    def get_search_results(
        self, request: HttpRequest, queryset: QuerySet[PeriodicTask], search_term: str
    ) -> tuple[QuerySet[PeriodicTask], bool]:
        term = typed_tenant(search_term)
        if "\0" in term:
            return queryset.none(), False
        matches = Q(tenant=term) | Q(name__icontains=term) | Q(task__icontains=term)
        return (queryset.filter(matches) if term else queryset), False

    def save_model(self, request: HttpRequest, obj: PeriodicTask, form: Any, change: bool) -> None:
        obj.save(using=shown_database())
        if "tenant" in form.changed_data and obj.tenant and not is_known(obj.tenant, using=shown_database()):
            text = gettext("No run has named the tenant %s so far.") % quoted(obj.tenant)
            self.warn_with_near_matches(request, text, obj.tenant)

    def delete_model(self, request: HttpRequest, obj: PeriodicTask) -> None:
        # A router could send this to the row with the same key on another database.
        obj.delete(using=shown_database())

    @admin.display(description=_("name"))
    def label(self, obj: PeriodicTask) -> str:
        return printable(obj.name)

    @admin.display(description=_("tenant"))
    def scope(self, obj: PeriodicTask) -> str:
        return scope_label(obj.tenant)

    @admin.display(description=_("schedule"))
    def schedule(self, obj: PeriodicTask) -> str:
        if obj.every is not None:
            return gettext("every %(seconds)d s") % {"seconds": obj.every}
        return f"{obj.cron} {obj.timezone}".strip()

    @admin.display(description=_("next tick"))
    def next_tick(self, obj: PeriodicTask) -> str | None:
        """Return the first tick that has not been fired. It is in the past while no worker runs."""
        if not obj.enabled or not isinstance(obj.open_from, datetime):
            return None
        try:
            schedule = read_schedule(
                {"cron": obj.cron or None, "every": obj.every, "timezone": obj.timezone or None}
            )
        except InvalidEntry:
            return None
        return _shown(schedule.first_from(_in_utc(obj.open_from)))

    @admin.display(description=_("last tick"))
    def last_tick(self, obj: PeriodicTask) -> str | None:
        return None if obj.last_tick_at is None else _shown(_in_utc(obj.last_tick_at))


class PeriodicTaskAdmin(PeriodicTaskAdminMixin, ThemedModelAdmin):
    """`PeriodicTaskAdminMixin` on the base class of the installed theme."""


def _in_utc(moment: datetime) -> datetime:
    if timezone.is_naive(moment):
        moment = timezone.make_aware(moment, timezone.get_default_timezone())
    return moment.astimezone(UTC)


def _shown(moment: datetime) -> str:
    local = timezone.localtime(moment)
    return f"{date_format(local, 'DATETIME_FORMAT')} {local.tzname()}"
