"""The pages of periodic tasks: their form, and a list with the next and the last tick."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, ClassVar, Final
from uuid import uuid4

from django import forms
from django.contrib import admin, messages
from django.contrib.auth import get_permission_codename
from django.core.exceptions import ValidationError
from django.db import transaction
from django.db.models import Q, QuerySet
from django.http import HttpRequest
from django.utils import timezone
from django.utils.formats import date_format
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.base.databases import current_alias, require_current_database
from tenantfair.admin.base.forms import SecondsField, TenantField, typed_tenant
from tenantfair.admin.base.markup import scope_label
from tenantfair.admin.base.mixins import BoundedAdminMixin
from tenantfair.admin.base.theme import ThemedModelAdmin, dropdown, text_area, text_input
from tenantfair.core import payloads
from tenantfair.core.cron import misleading_step
from tenantfair.core.display import printable, quoted
from tenantfair.exceptions import InvalidPayload
from tenantfair.models import PeriodicTask
from tenantfair.periodic.entries import LONGEST_CRON, InvalidEntry, read_schedule
from tenantfair.policy.similar import is_known

if TYPE_CHECKING:
    _PeriodicTaskForm = forms.ModelForm[PeriodicTask]
else:
    _PeriodicTaskForm = forms.ModelForm


_PAYLOAD: Final = ("args", "kwargs")
_EDITED: Final = ("tenant", "name", "task", *_PAYLOAD, "cron", "every", "timezone", "missed", "enabled")
# The methods that show a field with its invisible characters escaped.
_ESCAPED: Final = {"tenant": "scope", "name": "label"}


class _ArgumentsField(forms.JSONField):
    """JSON of one type that a run can store. An empty input is the empty value of that type."""

    def __init__(self, kind: type[Any], message: Any, **kwargs: Any) -> None:
        super().__init__(required=False, widget=text_area(rows="3"), **kwargs)
        self._kind, self._message = kind, message

    def to_python(self, value: Any) -> Any:
        try:
            parsed = super().to_python(value)
            payloads.encode(parsed, what="arguments")
        except (InvalidPayload, RecursionError, ValueError):
            raise ValidationError(self._message, code="invalid") from None
        if parsed is not None and not isinstance(parsed, self._kind):
            raise ValidationError(self._message, code="invalid")
        return parsed or self._kind()

    def bound_data(self, data: Any, initial: Any) -> Any:
        """Show the input again as it was typed, without parsing it a second time."""
        return None if data is None else forms.fields.InvalidJSONInput(data)


class PeriodicTaskForm(_PeriodicTaskForm):
    """The form of a periodic task. The model validates the schedule, the task and its arguments.

    It refuses a row that the user could not see afterwards, so limited staff stay within their own tenants.
    """

    # The rows that the user may see. The admin sets it for each request.
    visible: ClassVar[QuerySet[PeriodicTask]]

    tenant = TenantField(label=gettext_lazy("Tenant"), required=False)
    task = forms.CharField(
        label=gettext_lazy("Task"),
        help_text=gettext_lazy("The dotted path of a task, such as shop.tasks.send_report."),
        max_length=500,
        widget=text_input(),
    )
    cron = forms.CharField(
        label=gettext_lazy("Cron expression"),
        help_text=gettext_lazy(
            "Minute, hour, day of month, month and day of week. 0 6 * * * is every day at 6:00."
        ),
        required=False,
        max_length=LONGEST_CRON,
        widget=text_input(),
    )
    every = SecondsField(
        label=gettext_lazy("Interval"),
        help_text=gettext_lazy("Instead of a cron expression: seconds, or a duration such as 15m."),
        required=False,
        min_value=1,
        max_value=2**31 - 1,
    )
    timezone = forms.CharField(
        label=gettext_lazy("Time zone"),
        help_text=gettext_lazy(
            "For the cron expression, such as Europe/Berlin. Empty means the project's time zone."
        ),
        required=False,
        max_length=100,
        widget=text_input(),
    )
    missed = forms.ChoiceField(
        label=gettext_lazy("After an outage"),
        help_text=gettext_lazy("What happens when no worker has run for over a minute after a tick."),
        choices=PeriodicTask.Missed.choices,
        initial=PeriodicTask.Missed.ONCE,
        widget=dropdown(),
    )
    args = _ArgumentsField(
        list, gettext_lazy("Enter a JSON list, such as [1, 2]."), label=gettext_lazy("Arguments")
    )
    kwargs = _ArgumentsField(
        dict,
        gettext_lazy('Enter a JSON object, such as {"days": 7}.'),
        label=gettext_lazy("Keyword arguments"),
    )

    def clean_tenant(self) -> str:
        tenant: str = self.cleaned_data["tenant"]
        if self.instance._state.adding or "tenant" in self.changed_data:
            require_current_database(tenant)
        return tenant

    def clean(self) -> dict[str, Any] | None:
        # Without a router, Django would check the unique name of a new row on the default database.
        self.instance._state.db = self.visible.db
        tenant = self.cleaned_data.get("tenant")
        if tenant is not None and not self._would_be_visible():
            self.add_error("tenant", gettext_lazy("You cannot manage periodic tasks of this tenant."))
        return super().clean()

    def _would_be_visible(self) -> bool:
        """Test the host's filter on a trial row, which sends no signals and is rolled back."""
        trial = PeriodicTask(**self.cleaned_data | {"name": uuid4().hex})
        with transaction.atomic(using=self.visible.db):
            PeriodicTask.objects.using(self.visible.db).bulk_create([trial])
            is_visible = self.visible.filter(pk=trial.pk).exists()
            transaction.set_rollback(True, using=self.visible.db)
        return is_visible

    def _update_errors(self, errors: ValidationError) -> None:
        # The model's validation also rejects a field that the form has rejected. Keep only the form's error.
        by_field = getattr(errors, "error_dict", None)
        if by_field is not None:
            if "args" in by_field and "kwargs" in self.errors:
                del by_field["args"]
            for name in [name for name in by_field if name in self.errors and name in self.fields]:
                del by_field[name]
        super()._update_errors(errors)  # type: ignore[misc]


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
    search_help_text = gettext_lazy("A whole tenant id, or a part of a name or task.")
    search_help_without_tenants = gettext_lazy("A part of a name or task.")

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
        visible = (_ESCAPED.get(name, name) for name in _EDITED if name not in hidden)
        return (*visible, *self.readonly_fields)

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
        obj.save(using=current_alias())
        if "cron" in form.changed_data and misleading_step(obj.cron):
            text = _(
                "A step such as */90 starts again with each hour, day, week, month or year, so the ticks are"
                " not that far apart. For even ticks, enter an interval instead."
            )
            self.message_user(request, text, messages.WARNING)
        if "tenant" in form.changed_data and obj.tenant and not is_known(obj.tenant, using=current_alias()):
            text = _("No run has named the tenant %s so far.") % quoted(obj.tenant)
            self.warn_with_near_matches(request, text, obj.tenant)

    def delete_model(self, request: HttpRequest, obj: PeriodicTask) -> None:
        # A router could send this to the row with the same key on another database.
        obj.delete(using=current_alias())

    @admin.display(description=gettext_lazy("name"))
    def label(self, obj: PeriodicTask) -> str:
        return printable(obj.name)

    @admin.display(description=gettext_lazy("tenant"))
    def scope(self, obj: PeriodicTask) -> str:
        return scope_label(obj.tenant)

    @admin.display(description=gettext_lazy("schedule"))
    def schedule(self, obj: PeriodicTask) -> str:
        if obj.every is not None:
            return _("every %(seconds)d s") % {"seconds": obj.every}
        return f"{obj.cron} {obj.timezone}".strip()

    @admin.display(description=gettext_lazy("next tick"))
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
        return _local_text(schedule.first_from(_in_utc(obj.open_from)))

    @admin.display(description=gettext_lazy("last tick"))
    def last_tick(self, obj: PeriodicTask) -> str | None:
        return None if obj.last_tick_at is None else _local_text(_in_utc(obj.last_tick_at))


class PeriodicTaskAdmin(PeriodicTaskAdminMixin, ThemedModelAdmin):
    """The periodic tasks on the default admin site."""


def _in_utc(moment: datetime) -> datetime:
    if timezone.is_naive(moment):
        moment = timezone.make_aware(moment, timezone.get_default_timezone())
    return moment.astimezone(UTC)


def _local_text(moment: datetime) -> str:
    local = timezone.localtime(moment)
    return f"{date_format(local, 'DATETIME_FORMAT')} {local.tzname()}"
