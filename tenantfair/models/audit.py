"""The record of who changed what."""

from __future__ import annotations

from typing import ClassVar

from django.db import models
from django.db.models import Func
from django.db.models.functions import Now
from django.utils.translation import gettext_lazy as _

from tenantfair.run_ids import new_run_id


class AuditEntry(models.Model):
    """One change of policy, bulk action or reap. Write it through `tenantfair.audit`."""

    # Not a sequence: loading a fixture fires the triggers that write here, beside the fixture's own entries.
    id = models.UUIDField(
        primary_key=True,
        default=new_run_id,
        db_default=Func(function="tenantfair_new_run_id", output_field=models.UUIDField()),
    )
    at = models.DateTimeField(_("time"), db_default=Now())
    actor = models.TextField(_("actor"))
    action = models.TextField(_("action"))
    # Null if the change is not about one tenant. There is no foreign key, so entries outlast their tenant.
    scope_key = models.TextField(_("tenant"), null=True, db_collation="C")  # noqa: DJ001
    before = models.JSONField(_("before"), default=dict)
    after = models.JSONField(_("after"), default=dict)

    class Meta:
        verbose_name = _("history entry")
        verbose_name_plural = _("history entries")
        default_permissions = ("view",)
        indexes: ClassVar = [
            models.Index(name="tenantfair_audit_time", fields=["at", "id"]),
            models.Index(name="tenantfair_audit_tenant", fields=["scope_key", "at", "id"]),
        ]

    def __str__(self) -> str:
        return self.action
