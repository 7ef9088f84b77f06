"""Limits a call that takes an id to one tenant's runs and batches, by default the current tenant's."""

from __future__ import annotations

from typing import TypeAlias

from django.db import DatabaseError
from django.db.models import Q

from tenantfair.compat import DEFAULT_TASK_BACKEND_ALIAS, task_backends
from tenantfair.conf import get_settings
from tenantfair.exceptions import InvalidTenant
from tenantfair.runs.outcomes import UNSET, Unset
from tenantfair.tenants import (
    ALL_TENANTS,
    TENANTLESS,
    TENANTLESS_SCOPE,
    AllTenants,
    TenantKey,
    Tenantless,
    current_tenant,
    unless_refused,
    validate_tenant,
)

# None is refused, so that a request without a tenant does not get every tenant's runs.
Owner: TypeAlias = TenantKey | Tenantless | AllTenants | Unset


def scope_of(tenant_id: Owner) -> str | None:
    """Return the scope key to which a call is limited, or None. Raises `InvalidTenant`."""
    owner = current_owner() if tenant_id is UNSET else tenant_id
    if owner is ALL_TENANTS:
        return None
    return TENANTLESS_SCOPE if owner is TENANTLESS else validate_tenant(owner)


def owned_by(tenant_id: Owner) -> Q:
    """Return `scope_of()` as a condition for runs or batches."""
    return Q() if (scope_key := scope_of(tenant_id)) is None else Q(scope_key=scope_key)


def current_owner(alias: str = DEFAULT_TASK_BACKEND_ALIAS) -> TenantKey | AllTenants:
    """Return the tenant that an enqueue would get, or else `ALL_TENANTS`.

    If the backend `alias` belongs to another package, the first that uses this one is asked.
    """
    if not get_settings().has_tenants:
        return ALL_TENANTS
    backends = (task_backends[each] for each in sorted(task_backends, key=lambda each: each != alias))
    try:
        found = next(each.default_tenant for each in backends if hasattr(each, "default_tenant"))()
    except (DatabaseError, InvalidTenant):
        raise
    except Exception:  # there is no such backend, or the project's function works only in a request
        found = current_tenant()
    found = unless_refused(found)
    return ALL_TENANTS if found is None or found is TENANTLESS or found == "" else found
