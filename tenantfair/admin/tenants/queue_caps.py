"""The fields of a tenant's page for its caps in queues: one for each queue that has a cap."""

from __future__ import annotations

from typing import Any, Final
from urllib.parse import quote, unquote

from django.core.exceptions import ValidationError
from django.http import HttpRequest
from django.utils.html import conditional_escape
from django.utils.translation import gettext as _

from tenantfair.admin.base.counts import number
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import WholeNumberField
from tenantfair.admin.tenants.listing import inspection_of
from tenantfair.conf import MAX_CAP
from tenantfair.core.display import printable
from tenantfair.models import Partition
from tenantfair.policy import queue_caps

_PREFIX: Final = "queue_cap_"


class QueueCapField(WholeNumberField):
    """A tenant's override of one queue's cap. Without a `default`, it can only be kept or cleared."""

    def __init__(self, tenant: Partition, queue: str, default: int | None) -> None:
        self.queue, self.is_active = queue, default is not None
        if default is None:
            text = _("Inactive, because this queue has no entry in QUEUE_CAPS.")
        else:
            running = inspection_of(tenant).admitted_by_queue.get(queue, 0)
            text = _("Running now: %(running)s. Leave it empty to inherit the default of %(default)s.")
            text %= {"running": number(running), "default": number(default)}
        if tenant.group_key == tenant.scope_key:
            text += " " + _("It does not limit the members of the group.")
        super().__init__(
            label=_("Cap in the queue %s") % printable(queue),
            help_text=conditional_escape(text),
            initial=(tenant.queue_caps or {}).get(queue),
            required=False,
            min_value=1,
            max_value=MAX_CAP,
        )

    def validate(self, value: Any) -> None:
        super().validate(value)
        if not self.is_active and value not in {None, self.initial}:
            text = _("This queue has no cap to override. Give it a default in the settings first: %s")
            raise ValidationError(text % queue_caps.entry_to_add(self.queue), code="no_entry")


def queue_cap_fields(request: HttpRequest, tenant: Partition) -> dict[str, QueueCapField]:
    """Return the fields by name, for a tenant from `get_object()`."""
    if "queue_cap_fields" not in vars(tenant):
        defaults = queue_caps.defaults(current_alias())
        # A value for a queue that has lost its entry since the page was shown is refused, and not dropped.
        sent = [name for name, value in request.POST.items() if name.startswith(_PREFIX) and value]
        queues = {*defaults, *(tenant.queue_caps or ()), *(unquote(name[len(_PREFIX) :]) for name in sent)}
        vars(tenant)["queue_cap_fields"] = {
            _PREFIX + quote(queue, safe=""): QueueCapField(tenant, queue, defaults.get(queue))
            for queue in sorted(queues)
        }
    fields: dict[str, QueueCapField] = vars(tenant)["queue_cap_fields"]
    return fields
