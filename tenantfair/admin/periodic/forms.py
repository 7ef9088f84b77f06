"""The forms that edit a periodic task, and that run it now."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, ClassVar, Final
from uuid import uuid4

from django import forms
from django.core.exceptions import ValidationError
from django.db import transaction
from django.db.models import QuerySet
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.base.databases import require_current_database
from tenantfair.admin.base.forms import SecondsField, TenantField
from tenantfair.admin.base.theme import dropdown, text_area, text_input
from tenantfair.admin.base.versions import VERSION_FIELD
from tenantfair.core import payloads
from tenantfair.exceptions import InvalidPayload
from tenantfair.models import PeriodicTask
from tenantfair.periodic.entries import LONGEST_CRON
from tenantfair.periodic.rows import refusal

PAYLOAD: Final = ("args", "kwargs")


class _ArgumentsField(forms.JSONField):
    """JSON of one type that a run can store. An empty input is the empty value of that type."""

    def __init__(self, kind: type[Any], message: Any, **kwargs: Any) -> None:
        super().__init__(required=False, widget=text_area(rows="3"), **kwargs)
        self._kind, self._message = kind, message

    def to_python(self, value: Any) -> Any:
        try:
            parsed = super().to_python(value)
            payloads.encode(parsed, what="arguments")
        except InvalidPayload as error:
            raise refusal(error) from None
        except (RecursionError, ValueError):
            raise ValidationError(self._message, code="invalid") from None
        if parsed is not None and not isinstance(parsed, self._kind):
            raise ValidationError(self._message, code="invalid")
        return parsed or self._kind()

    def bound_data(self, data: Any, initial: Any) -> Any:
        """Show the input again as it was typed, without parsing it a second time."""
        return None if data is None else forms.fields.InvalidJSONInput(data)


class PeriodicTaskForm(forms.ModelForm):  # type: ignore[type-arg]  # not subscriptable at run time
    """The form of a periodic task. The model validates the schedule, the task and its arguments.

    It refuses a row that the user could not see afterwards, so limited staff stay within their own tenants.
    """

    instance: PeriodicTask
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
        typed = {name: value for name, value in self.cleaned_data.items() if name != VERSION_FIELD}
        trial = PeriodicTask(**typed | {"name": uuid4().hex})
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
            # Django would replace these messages with the field's "Enter a valid JSON."
            for name in by_field.keys() & self.fields.keys() & set(PAYLOAD):
                self.add_error(name, by_field.pop(name))
        super()._update_errors(errors)  # type: ignore[misc]


class OnceForm(forms.Form):
    """Carries an id of its page, so that the second request of a double click can be told."""

    once = forms.UUIDField(widget=forms.HiddenInput, initial=uuid4, required=False)


def only_for(paths: Collection[str], form: Any) -> Any:
    """Return a subclass of a model form that sets a task or its arguments only for the tasks of `paths`."""

    class LimitedForm(form):  # type: ignore[misc]
        def clean(self) -> Any:
            given, row = self.cleaned_data, self.instance
            # Not `changed_data`, which trusts the initial values that the browser sends.
            changed = [
                name
                for name in ("task", *PAYLOAD)
                if name in given and not self.fields[name].disabled and given[name] != getattr(row, name)
            ]
            is_refused = changed and "task" not in self.errors and given.get("task", row.task) not in paths
            cleaned = super().clean()
            if is_refused:
                text = _("You can set a task or its arguments only for the tasks in this page's %s.")
                self.add_error(changed[0], text % "schedulable_tasks")
            return cleaned

    return LimitedForm
