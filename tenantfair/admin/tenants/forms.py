"""The forms that set a tenant's cap override and scheduling options, by compare-and-set."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Final

from django import forms
from django.core.exceptions import PermissionDenied, ValidationError
from django.db import transaction
from django.db.models import QuerySet
from django.utils.html import format_html
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import policy
from tenantfair.admin.base.databases import current_alias, require_current_database
from tenantfair.admin.base.forms import (
    QuotaField,
    RateField,
    TenantField,
    WholeNumberField,
    cap_field,
    require_option_support,
    values_text,
)
from tenantfair.admin.base.markup import scope_label
from tenantfair.admin.base.pauses import Pause, pause_of, pauses_in_queues, unpaused_in
from tenantfair.admin.base.pausing import PauseForm
from tenantfair.admin.base.versions import version_field
from tenantfair.admin.tenants.queue_fields import QueueField, overrides
from tenantfair.models import Partition
from tenantfair.policy.domain import has_default_cap
from tenantfair.policy.options import CONFIGURABLE, Option, options_of
from tenantfair.policy.queue_overrides import NAMES
from tenantfair.tenants import TENANTLESS_SCOPE

# The options that have one field each.
SINGLE_OPTIONS: Final = [option for option in CONFIGURABLE if option.name not in NAMES]


def override_text(cap: int | None) -> str:
    return _("the default") if cap is None else str(cap)


def change_text(before: int | None, partition: Partition) -> str:
    now = partition.max_active or "default"
    return f"Cap override: {before or 'default'} -> {now} (version {partition.partition_version})"


def has_hidden_members(tenant: Partition, visible: QuerySet[Partition]) -> bool:
    """Return whether a tenant's limits also hold for tenants that are not `visible`."""
    if tenant.group_key != tenant.scope_key or not visible.query.has_filters():
        return False
    members = Partition.objects.using(visible.db).filter(group_key=tenant.scope_key)
    return members.exclude(pk__in=visible.values("pk")).exists()


def _option_field(option: Option) -> forms.Field:
    texts: dict[str, Any] = {"label": option.label, "help_text": option.help_text}
    match option.kind:
        case "integer":
            return WholeNumberField(required=False, min_value=1, max_value=option.maximum, **texts)
        case "quota":
            return QuotaField(required=False, min_value=1, max_value=option.maximum, **texts)
        case "rate":
            return RateField(required=False, **texts)
        case _:
            return TenantField(required=False, **texts)


# The admin accepts a name in a fieldset only if the form declares that field, so `__init__` cannot add these.
_OptionFields: Any = type(
    "OptionFields", (PauseForm,), {option.name: _option_field(option) for option in SINGLE_OPTIONS}
)


class OverrideForm(_OptionFields, forms.ModelForm):  # type: ignore[misc, type-arg]  # the first is built above
    """One tenant's cap override and scheduling options. An empty override inherits the default cap.

    An option that the request omits is left unchanged. A tenant can join or leave only the group of a parent
    that is `visible`.
    """

    instance: Partition
    visible: ClassVar[QuerySet[Partition]]

    max_active = cap_field(
        gettext_lazy("Cap override"),
        gettext_lazy("Leave it empty to inherit the default cap."),
        required=False,
    )
    expected_version = version_field()
    # The queue that is typed beside the control, and the value of a paused queue's own button.
    pause_queue = forms.CharField(required=False)
    resume_queue = forms.CharField(required=False, strip=False)

    class Meta:
        model = Partition
        fields = ("max_active",)

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.initial["expected_version"] = self.instance.partition_version
        stored = options_of(self.instance)
        for option in SINGLE_OPTIONS:
            self.initial[option.name] = getattr(stored, option.name)
            self.fields[option.name].disabled = self.is_bound and option.name not in self.data
        self._in_queues = {
            name: field for name, field in self.fields.items() if isinstance(field, QueueField)
        }
        for name, field in self._in_queues.items():
            self.initial[name] = field.initial
            field.disabled = self.is_bound and name not in self.data

    @property
    def changed_options(self) -> list[str]:
        names = [*(option.name for option in SINGLE_OPTIONS), *self._in_queues]
        # An emptied field gets its default, which may be what is stored.
        return [n for n in names if n in self.changed_data and self.cleaned_data.get(n) != self.initial[n]]

    def clean_parent(self) -> str | None:
        parent: str | None = self.cleaned_data["parent"] or None
        former = self.initial["parent"]
        if parent == former:
            return parent
        if former is not None and not self.visible.filter(pk=former).exists():
            raise PermissionDenied
        if parent is None:
            return None
        # The same words for a hidden tenant as for one that does not exist.
        if self.visible.query.has_filters() and not self.visible.filter(pk=parent).exists():
            raise ValidationError(_("The parent must be a tenant that you can see."), code="parent")
        require_current_database(parent)
        stored = Partition.objects.using(current_alias()).filter(pk=parent).first()
        if parent == self.instance.scope_key:
            raise ValidationError(_("A tenant cannot be its own parent."), code="parent")
        if self.instance.group_key == self.instance.scope_key:
            raise ValidationError(_("This tenant has members, so it cannot have a parent."), code="parent")
        if self.instance.is_held or (stored and stored.is_held):
            text = _("A tenant that is moving or has moved cannot join a group.")
            raise ValidationError(text, code="parent")
        if stored and stored.group_key not in {None, parent}:
            raise ValidationError(_("That tenant has a parent, so it cannot be one."), code="parent")
        return parent

    def clean(self) -> dict[str, Any]:
        cleaned: dict[str, Any] = super().clean() or self.cleaned_data
        for option in SINGLE_OPTIONS:
            if option.name in cleaned and cleaned[option.name] is None:
                cleaned[option.name] = option.default
        has_rate = cleaned.get("rate", True) or policy.get_default(using=current_alias()).rate
        if cleaned.get("burst") and not has_rate and {"rate", "burst"} & {*self.changed_options}:
            self.add_error("burst", _("A burst needs a rate."))
        require_initialized()
        _require_not_moved(self.instance)
        if self.changed_options or self.switch:
            require_option_support(current_alias())
        if not self.errors:
            stored, wanted = self._describe(self.initial), self._describe(cleaned)
            self.compare(self._pause_in_question(), stored=stored, wanted=wanted)
        return cleaned

    def _pause_in_question(self) -> Pause:
        """Return the pause that the pressed button is about. Raises `ValidationError` for a parent."""
        tenant = self.instance
        if self.switch is None or (queue := self.switch.queue) is None:
            return pause_of(tenant)
        if self.switch.is_paused and tenant.group_key == tenant.scope_key:
            raise ValidationError(_("A parent cannot be paused in one queue. Pause its members."), "parent")
        return pauses_in_queues(tenant).get(queue) or unpaused_in(tenant, queue)

    def _describe(self, values: Mapping[str, Any]) -> str:
        """Return the cap and the changed options. An outdated page counts others' changes among its own."""
        cap, texts = override_text(values["max_active"]), values_text(self, self.changed_options, values)
        return ", ".join([f"{self.fields['max_active'].label}: {cap}", *texts]) if texts else cap

    def save_options(self, version: int) -> int:
        """Write the changed options and the pause if `version` is the stored one. Return the new version."""
        changes = {name: self.cleaned_data[name] for name in {*self.changed_options} - {*self._in_queues}}
        for option in {field.option for name, field in self._in_queues.items() if name in self.changed_data}:
            changes[option] = overrides(option, self._in_queues, self.cleaned_data)
        if changes:
            tenant = self.instance.scope_key or None
            written = policy.configure(tenant, expected_version=version, using=current_alias(), **changes)
            version = written.version
        return self.switch.apply(self.pause, version) if self.switch else version


class NewOverrideForm(forms.ModelForm):  # type: ignore[type-arg]  # not subscriptable at run time
    """A new override, for a tenant that has none or does not exist yet, and that is or would be `visible`."""

    instance: Partition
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
        require_current_database(scope_key)
        require_initialized()
        stored = Partition.objects.using(current_alias()).filter(scope_key=scope_key).first()
        parts = [part.strip() for part in scope_key.split(",")]
        if stored is None and len(parts) > 1 and self.visible.filter(pk__in=parts).exists():
            raise ValidationError(
                _("This names several tenants. Tick them in the list, and choose “Set a cap”."),
                code="several",
            )
        # The same words for a hidden tenant as for one that does not exist.
        if self.visible.query.has_filters() and not self._is_own(scope_key, stored):
            raise ValidationError(_("You can set an override only for your own tenants."), code="hidden")
        _require_not_moved(stored)
        if stored is not None and stored.max_active == cleaned["max_active"]:
            self.changed_data.remove("max_active")  # a second click
        elif stored is not None and stored.max_active is not None:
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

    def _is_own(self, scope_key: str, stored: Partition | None) -> bool:
        """Try a new tenant's row out, because the real write commits it on a second connection."""
        with transaction.atomic(using := current_alias()):
            row = Partition(scope_key=scope_key, max_active=self.cleaned_data["max_active"])
            Partition.objects.using(using).bulk_create([] if stored else [row], ignore_conflicts=True)
            is_own = self.visible.filter(pk=scope_key).exists()
            transaction.set_rollback(True, using)
        return is_own and not (stored and has_hidden_members(stored, self.visible))


def require_initialized() -> None:
    """Raise `ValidationError` if the domain has no default cap yet, and so accepts no override."""
    if not has_default_cap(current_alias()):
        raise ValidationError(
            _("The policy is not initialised: start a worker once, or set the default cap."),
            code="not_initialized",
        )


def _require_not_moved(partition: Partition | None) -> None:
    if partition is not None and partition.moved_to is not None:
        text = _("This tenant has moved to another database. Change its limits there.")
        raise ValidationError(text, code="moved")
