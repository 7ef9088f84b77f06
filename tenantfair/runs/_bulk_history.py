"""Keeps the audit entries of a bulk action in step with its batches."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final
from uuid import UUID

from tenantfair import audit
from tenantfair.models import AuditEntry
from tenantfair.run_ids import new_run_id

# Staff who are limited to one tenant read its entries, and any other filter might name another tenant.
_SHOWN_TO_TENANTS: Final = ("task", "state", "queue", "before")


class History:
    """The entry of one action: its filters are in `before` and its counts in `after`.

    If the action names no tenant, each tenant that it changes also gets an entry with its own count, and with
    the id of the action's entry as `part_of`.
    """

    def __init__(
        self,
        action: str,
        alias: str,
        scope_key: str | None,
        filters: Mapping[str, Any],
        counts: Mapping[str, int],
    ) -> None:
        self._entry = audit.record(action, using=alias, scope_key=scope_key, before=filters, after=counts)
        self._entries = AuditEntry.objects.using(alias)
        self._part_ids: dict[str, UUID] = {}

    def write(self, counts: Mapping[str, int], tenants: Counter[str]) -> None:
        """Store the totals of the action and of `tenants`. Call it in the transaction that changes them."""
        entry = self._entry
        self._entries.filter(pk=entry.pk).update(after=dict(counts))
        if entry.scope_key is not None:
            return
        filters = {name: entry.before[name] for name in _SHOWN_TO_TENANTS if name in entry.before}
        parts = [
            AuditEntry(
                id=self._part_ids.setdefault(scope_key, new_run_id()),
                actor=entry.actor,
                action=entry.action,
                scope_key=scope_key,
                before=filters,
                after={"changed": changed, "part_of": str(entry.pk)},
            )
            for scope_key, changed in tenants.items()
        ]
        self._entries.bulk_create(parts, update_conflicts=True, update_fields=["after"], unique_fields=["id"])
