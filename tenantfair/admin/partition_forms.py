"""Forms that set a scope's override and options by compare-and-set."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, ClassVar

from django import forms
from django.core.exceptions import PermissionDenied, ValidationError
from django.db.models import QuerySet
from django.utils.html import format_html
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import policy
from tenantfair.admin.fields import TenantField, cap_field, require_shown_database, version_field
from tenantfair.admin.object_ids import scope_label
from tenantfair.admin.option_forms import OptionFields, require_options_hold, values_text
from tenantfair.admin.shown import shown_database
from tenantfair.models import Partition
from tenantfair.tenants import TENANTLESS_SCOPE

if TYPE_CHECKING:
    _PartitionForm = forms.ModelForm[Partition]
else:
    _PartitionForm = forms.ModelForm


def conflict(*, stored: Any, wanted: Any, version: int) -> ValidationError:
    """Return the error of a form whose version is no longer the stored one, with both values."""
    return ValidationError(
        format_html(
            '{} <a href="">{}</a>',
            _(
                "Somebody else changed this meanwhile: it is now %(stored)s (version %(version)d), and you"
                " asked for %(wanted)s. Nothing was saved."
            )
            % {"stored": stored, "wanted": wanted, "version": version},
            _("Show the page as it is now."),
        ),
        code="stale",
    )


def require_initialized() -> None:
    """Raise `ValidationError` where the domain accepts no override yet."""
    if policy.get_default(using=shown_database()).cap is None:
        raise ValidationError(
            _("The policy is not initialised: start a worker once, or set the default cap."),
            code="not_initialized",
        )


def override_text(cap: int | None) -> str:
    """Return an override in words."""
    return _("the default") if cap is None else str(cap)


def change_text(before: int | None, partition: Partition) -> str:
    """Return a change of an override for the log."""
    now = partition.max_active or "default"
    return f"Cap override: {before or 'default'} -> {now} (version {partition.partition_version})"


class OverrideForm(OptionFields, _PartitionForm):
    """One scope's override and options; an empty override inherits the default."""

    max_active = cap_field(
        gettext_lazy("Cap override"),
        gettext_lazy("Leave it empty to inherit the default cap."),
        required=False,
    )
    expected_version = version_field()

    class Meta:
        model = Partition
        fields = ("max_active",)

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.initial["expected_version"] = self.instance.partition_version
        self.load_options()

    def clean(self) -> dict[str, Any]:
        cleaned: dict[str, Any] = super().clean() or self.cleaned_data
        require_initialized()
        _require_here(self.instance)
        if self.changed_options:
            require_options_hold()
        if cleaned.get("expected_version") != self.instance.partition_version and not self.errors:
            raise conflict(
                stored=self._values(self.initial),
                wanted=self._values(cleaned),
                version=self.instance.partition_version,
            )
        return cleaned

    def _values(self, of: Mapping[str, Any]) -> str:
        cap = override_text(of["max_active"])
        if not self.changed_options:
            return cap
        return ", ".join(
            [f"{self.fields['max_active'].label}: {cap}", *values_text(self, self.changed_options, of)]
        )


class NewOverrideForm(_PartitionForm):
    """An override for a scope that has none, known or not.

    A scope that is known but not `visible` is refused with `PermissionDenied`: a form error would show its
    override.
    """

    visible: ClassVar[QuerySet[Partition]]
    change_url: ClassVar[Callable[[str], str]]

    tenant = TenantField(
        label=gettext_lazy("Tenant"),
        help_text=gettext_lazy("The tenant id, exactly as runs are enqueued with it."),
        required=False,
    )
    tenantless = forms.BooleanField(
        label=gettext_lazy("No tenant"),
        help_text=gettext_lazy("Set the cap of the runs that belong to no tenant."),
        required=False,
    )
    max_active = cap_field(gettext_lazy("Cap override"), "", required=True)

    class Meta:
        model = Partition
        fields = ("max_active",)

    def clean(self) -> dict[str, Any]:
        cleaned: dict[str, Any] = super().clean() or self.cleaned_data
        if self.errors:
            return cleaned
        if bool(cleaned["tenant"]) == cleaned["tenantless"]:
            raise ValidationError(_("Either name a tenant or tick “No tenant”."), code="scope")
        scope_key = cleaned["tenant"] or TENANTLESS_SCOPE
        require_shown_database(scope_key)
        require_initialized()
        stored = Partition.objects.using(shown_database()).filter(scope_key=scope_key).first()
        if stored is not None and not self.visible.filter(pk=scope_key).exists():
            raise PermissionDenied
        _require_here(stored)
        if stored is not None and stored.max_active is not None:
            text = _("%(tenant)s already has an override of %(cap)d. Nothing was saved.")
            raise ValidationError(
                format_html(
                    '{} <a href="{}">{}</a>',
                    text % {"tenant": scope_label(scope_key), "cap": stored.max_active},
                    type(self).change_url(scope_key),
                    _("Change that override."),
                ),
                code="exists",
            )
        self.instance.scope_key = scope_key
        cleaned["expected_version"] = 0 if stored is None else stored.partition_version
        return cleaned


def _require_here(partition: Partition | None) -> None:
    if partition is not None and partition.moved_to is not None:
        text = _("This tenant has moved to another database. Change its limits there.")
        raise ValidationError(text, code="moved")
