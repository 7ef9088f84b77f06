"""Read the tenant that a command line names, and say when no run has named it."""

from __future__ import annotations

import unicodedata

from tenantfair.core.display import quoted
from tenantfair.policy.similar import is_known, similar_tenants
from tenantfair.tenants import validate_tenant

# Words that name something other than a tenant in the commands' output.
_MEANT_INSTEAD = {
    "default": "For the default cap use `tenantfair_caps default`.",
    "tenantless": "For the tenantless scope use --tenantless.",
}


def typed_tenant(text: str) -> str:
    """Return the tenant id that `text` spells; some terminals send an accent as a character of its own."""
    return validate_tenant(unicodedata.normalize("NFC", text))


def unknown_tenant_warning(tenant_id: str | None, alias: str) -> str | None:
    """Return a warning if no run has named this tenant, with what may have been meant."""
    if tenant_id is None or is_known(tenant_id, using=alias):
        return None
    return f"Warning: no run has named the tenant {quoted(tenant_id)}.{suggestion(tenant_id, alias)}"


def new_parent_warning(parent: str | None, alias: str) -> str | None:
    """Return a warning if this parent has neither members nor runs, with what may have been meant."""
    if parent is None or is_known(parent, using=alias):
        return None
    return f"Warning: the parent {quoted(parent)} starts a new group.{suggestion(parent, alias)}"


def suggestion(tenant_id: str, alias: str) -> str:
    """Return a sentence to append to a message, with what `tenant_id` may have been meant for, or ""."""
    if instead := _MEANT_INSTEAD.get(tenant_id.strip("()").lower()):
        return f" {instead}"
    near = similar_tenants(tenant_id, using=alias)
    return f" Did you mean {' or '.join(map(quoted, near))}?" if near else ""
