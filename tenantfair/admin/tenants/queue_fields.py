"""The fields of a tenant's page for its caps and rates in the queues that have one."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote, unquote

from django import forms
from django.core.exceptions import ValidationError
from django.http import HttpRequest
from django.utils.html import conditional_escape
from django.utils.translation import gettext as _

from tenantfair.admin.base.counts import number
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import RateField, WholeNumberField
from tenantfair.admin.tenants.listing import inspection_of
from tenantfair.conf.values import MAX_CAP
from tenantfair.core.display import printable
from tenantfair.models import Partition
from tenantfair.policy import queue_overrides
from tenantfair.policy.options import options_of
from tenantfair.utils.quantities import MAX_BURST

# The parts that a tenant can override in a queue, each with its option.
_PARTS: Final[dict[str, queue_overrides.Name]] = {
    "cap": "queue_caps",
    "rate": "queue_rates",
    "burst": "queue_rates",
}


class QueueField(forms.Field):
    """A tenant's override of one part in one queue. Without a `default`, it can only be kept or cleared."""

    def __init__(self, tenant: Partition, queue: str, part: str, default: Any, **kwargs: Any) -> None:
        self.queue, self.part, self.option, self.is_active = queue, part, _PARTS[part], default is not None
        own = getattr(options_of(tenant), self.option).get(queue)
        if default is None:
            text = _("Inactive, because this queue has no entry in %s.") % self.option.upper()
        elif part == "cap":
            running = inspection_of(tenant).admitted_by_queue.get(queue, 0)
            text = _("Running now: %(running)s. Leave it empty to inherit the default of %(default)s.")
            text %= {"running": number(running), "default": number(default)}
        else:
            text = _("Leave it empty to inherit the default of %s.") % default.get(part, 1)
        if tenant.group_key == tenant.scope_key:
            text += " " + _("It does not limit the members of the group.")
        labels = {
            "cap": _("Cap in the queue %s"),
            "rate": _("Rate in the queue %s"),
            "burst": _("Burst in the queue %s"),
        }
        super().__init__(
            label=labels[part] % printable(queue),
            help_text=conditional_escape(text),
            initial=own if part == "cap" else (own or {}).get(part),
            required=False,
            **kwargs,
        )

    def validate(self, value: Any) -> None:
        super().validate(value)
        if not self.is_active and value not in {None, self.initial}:
            text = _("This queue has nothing to override. Give it a default in the settings first: %s")
            raise ValidationError(
                text % queue_overrides.entry_to_add(self.option, self.queue), code="no_entry"
            )


class _NumberField(QueueField, WholeNumberField):
    pass


class _RateField(QueueField, RateField):
    pass


def queue_fields(request: HttpRequest, tenant: Partition) -> dict[str, QueueField]:
    """Return the fields by name, queue by queue, for a tenant from `get_object()`."""
    if "queue_fields" not in vars(tenant):
        defaults = {name: queue_overrides.defaults(name, current_alias()) for name in queue_overrides.NAMES}
        found = {}
        for part, option in _PARTS.items():
            prefix = f"queue_{part}_"
            # A value for a queue that has lost its entry since the page was shown is refused, not dropped.
            sent = [
                unquote(name[len(prefix) :])
                for name, value in request.POST.items()
                if name.startswith(prefix) and value
            ]
            for queue in {*defaults[option], *(getattr(tenant, option) or ()), *sent}:
                arguments = tenant, queue, part, defaults[option].get(queue)
                most = MAX_CAP if part == "cap" else MAX_BURST
                found[prefix + quote(queue, safe="")] = (
                    _RateField(*arguments)
                    if part == "rate"
                    else _NumberField(*arguments, min_value=1, max_value=most)
                )
        vars(tenant)["queue_fields"] = dict(sorted(found.items(), key=lambda item: item[1].queue))
    fields: dict[str, QueueField] = vars(tenant)["queue_fields"]
    return fields


def overrides(option: str, fields: Mapping[str, QueueField], values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the argument of `configure()` for the cleaned values of one option's fields."""
    found: dict[str, Any] = {}
    for name, field in fields.items():
        if field.option == option:
            value = values[name]
            found[field.queue] = (
                value if field.part == "cap" else {**found.get(field.queue, {}), field.part: value}
            )
    return found
