"""Limits a call that takes an id to one tenant's runs and batches."""

from __future__ import annotations

from typing import TypeAlias

from django.db.models import Q

from tenantfair.runs.outcomes import UNSET, Unset
from tenantfair.tenants import TENANTLESS, TENANTLESS_SCOPE, TenantKey, Tenantless, validate_tenant

# None is refused, so that a request without a tenant does not get every tenant's runs.
Owner: TypeAlias = TenantKey | Tenantless | Unset


def scope_of(tenant_id: Owner) -> str | None:
    """Return the scope key to which a call is limited, or None. Raises `InvalidTenant`."""
    if tenant_id is UNSET:
        return None
    return TENANTLESS_SCOPE if tenant_id is TENANTLESS else validate_tenant(tenant_id)


def owned_by(tenant_id: Owner) -> Q:
    """Return `scope_of()` as a condition for runs or batches."""
    return Q() if (scope_key := scope_of(tenant_id)) is None else Q(scope_key=scope_key)
