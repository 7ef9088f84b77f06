"""The rule for an expired lease, and the model behind the admin's page of leases."""

from __future__ import annotations

from typing import ClassVar

from django.db.models import DateTimeField, Func, Q
from django.utils.translation import gettext_lazy as _

from tenantfair.models.runs import Run


def expired_before() -> Func:
    """Return the time one lease ago, by the database's clock. A lease last renewed before it has expired."""
    return Func(template="(SELECT tenantfair_expired_before())", output_field=DateTimeField())


def lease_has_expired() -> Q:
    """Return the filter for runs with an expired lease, whether or not claims may take them over."""
    return Q(claim_token__isnull=False, claimed_at__lt=expired_before())


class Lease(Run):
    """Gives the page of expired leases its place in the admin and its own permissions. It has no table."""

    class Meta:
        proxy = True
        verbose_name = _("lease")
        verbose_name_plural = _("leases")
        default_permissions = ("view",)
        permissions: ClassVar = [("reap_lease", _("Can reap expired leases"))]
