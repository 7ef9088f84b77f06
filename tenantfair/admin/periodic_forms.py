"""The form of a periodic task. The model validates the schedule, the task and its arguments."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar
from uuid import uuid4

from django import forms
from django.core.exceptions import ValidationError
from django.db import transaction
from django.db.models import QuerySet
from django.utils.translation import gettext_lazy as _

from tenantfair.admin.fields import TenantField, WholeNumberField, require_shown_database
from tenantfair.admin.theme import select, text_area, text_input
from tenantfair.core import payloads
from tenantfair.exceptions import InvalidPayload
from tenantfair.models import PeriodicTask

if TYPE_CHECKING:
    ModelForm = forms.ModelForm[PeriodicTask]
else:
    ModelForm = forms.ModelForm


class _ArgumentsField(forms.JSONField):
    """JSON of one type that a run can store. An empty input is the empty value of that type."""

    def __init__(self, kind: type[Any], message: Any, **kwargs: Any) -> None:
        super().__init__(required=False, widget=text_area(rows="3"), **kwargs)
        self._kind, self._message = kind, message

    def to_python(self, value: Any) -> Any:
        try:
            found = super().to_python(value)
            payloads.encode(found, what="arguments")
        except (InvalidPayload, RecursionError, ValueError):
            raise ValidationError(self._message, code="invalid") from None
        if found is not None and not isinstance(found, self._kind):
            raise ValidationError(self._message, code="invalid")
        return found or self._kind()

    def bound_data(self, data: Any, initial: Any) -> Any:
        """Show the input again as it was typed, without parsing it a second time."""
        return None if data is None else forms.fields.InvalidJSONInput(data)


class PeriodicTaskForm(ModelForm):
    """Refuses a row that the person could not see afterwards, so staff stay within their own tenants."""

    # The rows that this person may see. The admin sets it for each request.
    visible: ClassVar[QuerySet[PeriodicTask]]

    tenant = TenantField(label=_("Tenant"), required=False)
    task = forms.CharField(
        label=_("Task"),
        help_text=_("The dotted path of a task, such as shop.tasks.send_report."),
        max_length=500,
        widget=text_input(),
    )
    cron = forms.CharField(
        label=_("Cron expression"),
        help_text=_("Minute, hour, day of month, month and day of week. 0 6 * * * is every day at 6:00."),
        required=False,
        max_length=500,
        widget=text_input(),
    )
    every = WholeNumberField(
        label=_("Interval in seconds"),
        help_text=_("Instead of a cron expression."),
        required=False,
        min_value=1,
        max_value=2**31 - 1,
    )
    timezone = forms.CharField(
        label=_("Time zone"),
        help_text=_("For the cron expression, such as Europe/Berlin. Empty means the project's time zone."),
        required=False,
        max_length=100,
        widget=text_input(),
    )
    missed = forms.ChoiceField(
        label=_("After an outage"),
        help_text=_("What happens when no worker has run for over a minute after a tick."),
        choices=PeriodicTask.Missed.choices,
        initial=PeriodicTask.Missed.ONCE,
        widget=select(),
    )
    args = _ArgumentsField(list, _("Enter a JSON list, such as [1, 2]."), label=_("Arguments"))
    kwargs = _ArgumentsField(
        dict, _('Enter a JSON object, such as {"days": 7}.'), label=_("Keyword arguments")
    )

    def clean_tenant(self) -> str:
        tenant: str = self.cleaned_data["tenant"]
        if self.instance._state.adding or "tenant" in self.changed_data:
            require_shown_database(tenant)
        return tenant

    def clean(self) -> dict[str, Any] | None:
        # Without a router, Django would check the unique name of a new row on the default database.
        self.instance._state.db = self.visible.db
        tenant = self.cleaned_data.get("tenant")
        if tenant is not None and not self._would_be_visible():
            self.add_error("tenant", _("You cannot manage periodic tasks of this tenant."))
        return super().clean()

    def _would_be_visible(self) -> bool:
        """Ask the host's own filter about a trial row, which is rolled back and sends no signals."""
        trial = PeriodicTask(**self.cleaned_data | {"name": uuid4().hex})
        with transaction.atomic(using=self.visible.db):
            PeriodicTask.objects.using(self.visible.db).bulk_create([trial])
            found = self.visible.filter(pk=trial.pk).exists()
            transaction.set_rollback(True, using=self.visible.db)
        return found

    def _update_errors(self, errors: ValidationError) -> None:
        # The model also finds fault with a field that the form has refused. One message is enough.
        by_field = getattr(errors, "error_dict", None)
        if by_field is not None:
            if "args" in by_field and "kwargs" in self.errors:
                del by_field["args"]
            for name in [name for name in by_field if name in self.errors and name in self.fields]:
                del by_field[name]
        super()._update_errors(errors)  # type: ignore[misc]
