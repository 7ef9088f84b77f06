"""The form fields for a tenant's weight, rate, burst, parent and pause, and what saves them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar, Final

from django import forms
from django.core.exceptions import PermissionDenied, ValidationError
from django.db.models import QuerySet
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import policy
from tenantfair.admin.fields import (
    RateField,
    TenantField,
    WholeNumberField,
    require_shown_database,
    switch_field,
)
from tenantfair.admin.object_ids import to_tenant
from tenantfair.admin.shown import shown_database
from tenantfair.core.display import printable
from tenantfair.exceptions import InactiveEngine, NotInitialized
from tenantfair.models import Partition
from tenantfair.policy.domain import require_scheduler
from tenantfair.policy.options import MAX_WEIGHT, options_of
from tenantfair.quantities import MAX_BURST

OPTIONS: Final = ("weight", "rate", "burst", "parent", "paused")


def require_options_hold() -> None:
    """Raise `ValidationError` in a domain that accepts no scheduling option."""
    try:
        require_scheduler(shown_database())
    except InactiveEngine as error:
        text = _("This domain runs in legacy mode, which has no weights, rates, groups or pauses.")
        raise ValidationError(text, code="legacy") from error
    except NotInitialized as error:
        text = _("The policy is not initialised: start a worker once, or set the default cap.")
        raise ValidationError(text, code="not_initialized") from error


def value_text(value: object) -> str:
    """Return an option's value in words."""
    if isinstance(value, bool):
        return _("yes") if value else _("no")
    return printable(", ".join(value) if isinstance(value, list) else str(value or "")) or "-"


def values_text(form: forms.BaseForm, names: list[str], values: Mapping[str, Any]) -> list[str]:
    """Return the label and the value of each named field, for the message about a conflict."""
    return [f"{form.fields[name].label}: {value_text(values[name])}" for name in names]


class OptionFields(forms.Form):
    """The options of the partition `instance`. An option that a request leaves out stays as it is.

    A tenant can join or leave only the group of a parent that is `visible`.
    """

    visible: ClassVar[QuerySet[Partition]]
    instance: Partition

    weight = WholeNumberField(
        label=gettext_lazy("Weight"),
        help_text=gettext_lazy("Starts per turn. A member of a group uses its parent's weight."),
        required=False,
        min_value=1,
        max_value=MAX_WEIGHT,
    )
    rate = RateField(
        label=gettext_lazy("Rate"),
        help_text=gettext_lazy("Such as 100/m; also /s, /h and /d. Leave it empty to inherit the default."),
        required=False,
    )
    burst = WholeNumberField(
        label=gettext_lazy("Burst"),
        help_text=gettext_lazy("How many runs the rate lets start at once after a quiet time."),
        required=False,
        min_value=1,
        max_value=MAX_BURST,
    )
    parent = TenantField(
        label=gettext_lazy("Parent"),
        help_text=gettext_lazy("Tenants with one parent share its turn, and its cap, rate and pause."),
        required=False,
    )
    paused = switch_field(gettext_lazy("Paused"))

    def load_options(self) -> None:
        """Show the stored options, and keep those that the request does not carry."""
        stored = options_of(self.instance)
        self.initial.update({name: getattr(stored, name) for name in OPTIONS})
        for name in OPTIONS:
            # A browser leaves out an empty checkbox, but then it sends the weight.
            is_sent = name in self.data or (name == "paused" and "weight" in self.data)
            self.fields[name].disabled = self.is_bound and not is_sent

    @property
    def changed_options(self) -> list[str]:
        return [name for name in OPTIONS if name in self.changed_data]

    def clean_weight(self) -> int:
        return self.cleaned_data["weight"] or 1

    def clean_parent(self) -> str | None:
        parent: str | None = self.cleaned_data["parent"] or None
        former = self.initial["parent"]
        if parent == former:
            return parent
        stored = Partition.objects.using(shown_database()).filter(pk__in={parent, former} - {None})
        groups = dict(stored.values_list("scope_key", "group_key"))
        if self.visible.filter(pk__in=groups).count() < len(groups):
            raise PermissionDenied
        if parent is None:
            return None
        require_shown_database(parent)
        if parent == self.instance.scope_key:
            raise ValidationError(_("A tenant cannot be its own parent."), code="parent")
        if self.instance.group_key == self.instance.scope_key:
            raise ValidationError(_("This tenant has members, so it cannot have a parent."), code="parent")
        if (
            self.instance.is_held
            or stored.filter(pk=parent).exclude(moved_to=None, moving_from=None).exists()
        ):
            raise ValidationError(
                _("A tenant that is moving or has moved cannot join a group."), code="parent"
            )
        if groups.get(parent) not in {None, parent}:
            raise ValidationError(_("That tenant has a parent, so it cannot be one."), code="parent")
        return parent

    def save_options(self, version: int) -> int:
        """Write the changed options if `version` is the stored one, and return the new version."""
        tenant = to_tenant(self.instance.scope_key)
        changes = {name: self.cleaned_data[name] for name in self.changed_options}
        paused = changes.pop("paused", None)
        if changes:
            version = policy.configure(
                tenant, expected_version=version, using=shown_database(), **changes
            ).version
        if changes.get("parent") and not self.visible.filter(pk=changes["parent"]).exists():
            raise PermissionDenied
        if paused is not None:
            write = policy.pause if paused else policy.resume
            version = write(tenant, expected_version=version, using=shown_database()).version
        return version
