"""Reading and writing the default cap, the overrides and the scan budget."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, cast

from django.db import connections, models, transaction
from django.db.models import F
from django.db.models.functions import Coalesce, Now

from tenantfair import audit, databases
from tenantfair.conf import LeaseRecovery, Share, get_settings
from tenantfair.db import wakeups
from tenantfair.exceptions import InactiveEngine, NotInitialized, StaleVersion, TenantMoved
from tenantfair.models import Partition, Policy
from tenantfair.policy.records import (
    DefaultPolicy,
    Mode,
    Override,
    validate_cap,
    validate_scan_budget,
    validate_version,
)
from tenantfair.signals import cap_changed
from tenantfair.sql import load
from tenantfair.tenants import TenantKey, validate_scope

# The values of a new policy row, also used while the row is missing.
PRISTINE = DefaultPolicy(
    cap=None,
    version=0,
    configured=None,
    mode="legacy",
    scan_budget=32,
    lease_seconds=60,
    max_attempts=5,
    updated_at=None,
)


def announce(
    sender: type[models.Model], *, using: str, scope_key: str | None, cap: int | None, version: int
) -> None:
    """Send `cap_changed` and wake idle workers after the commit; at once outside a transaction."""
    send = partial(
        cap_changed.send_robust, sender=sender, using=using, scope_key=scope_key, cap=cap, version=version
    )
    transaction.on_commit(send, using=using)
    wakeups.request(using)


def describe(row: Policy) -> DefaultPolicy:
    """Return what a stored policy row says."""
    return DefaultPolicy(
        cap=row.max_active,
        version=row.policy_version,
        configured=row.configured_max_active,
        mode=cast(Mode, row.admission_mode),
        scan_budget=row.scan_budget,
        lease_seconds=row.lease_seconds,
        max_attempts=row.max_attempts,
        updated_at=row.updated_at,
        share=cast(Share, row.share),
        rate=row.rate,
        burst=row.burst,
        queue_caps=row.queue_caps,
        paused=row.paused,
        paused_queues=tuple(row.paused_queues),
        lease_recovery=cast(LeaseRecovery, row.lease_recovery),
        reaper_enabled=row.reaper_enabled,
        reaper_dry_run_only=row.reaper_dry_run_only,
    )


def get_default(*, using: str | None = None) -> DefaultPolicy:
    """Return the domain's values; before the first boot `cap` is None and `version` 0."""
    row = Policy.objects.using(databases.aliases(using)[0]).filter(id=1).first()
    return PRISTINE if row is None else describe(row)


def write_policy(alias: str, expected: int | None, **values: Any) -> DefaultPolicy:
    """Update the policy row if its version is the expected one, and return what it says now."""
    policy = Policy.objects.using(alias).filter(id=1)
    matching = policy if expected is None else policy.filter(policy_version=expected)
    values = {"policy_version": F("policy_version") + 1, "updated_at": Now(), **values}
    if not matching.update(**values):
        raise StaleVersion(expected or 0, policy.values_list("policy_version", flat=True).first())
    return describe(policy.get())


def write_each(
    write: Callable[[str, int | None], DefaultPolicy], expected: int | None, using: str | None
) -> DefaultPolicy:
    """Call `write` in a transaction on `using`, or else on each database, and return the first result.

    Versions differ between databases. `expected` is that of the first, which `get_default()` reads, and no
    other is written unless it fits.
    """
    validate_version(expected)

    def write_on(alias: str, version: int | None = None) -> DefaultPolicy:
        with audit.attributed(alias):
            return write(alias, version)

    first = databases.aliases(using)[0]
    checked = {} if expected is None else {first: write_on(first, expected)}
    return databases.on_each(lambda alias: checked.get(alias) or write_on(alias), using)[first]


def put_default(cap: int, *, expected_version: int | None = None, using: str | None = None) -> DefaultPolicy:
    """Set the default cap and return the policy as it is then.

    Allowed before the first boot, which it does not replace: the mode stays, and the next worker start
    writes the configured cap over this one. Lowering the cap revokes nothing. Raises `InvalidCap`,
    `InvalidVersion`, `StaleVersion`.
    """
    validate_cap(cap)

    def write(alias: str, expected: int | None) -> DefaultPolicy:
        restore_row(alias)
        found = write_policy(
            alias, expected, max_active=cap, initialized_at=Coalesce(F("initialized_at"), Now())
        )
        announce(Policy, using=alias, scope_key=None, cap=cap, version=found.version)
        return found

    return write_each(write, expected_version, using)


def put_scan_budget(
    budget: int, *, expected_version: int | None = None, using: str | None = None
) -> DefaultPolicy:
    """Set how many ring positions one claim call may inspect and return the policy as it is then.

    Raises `InvalidScanBudget`, `InvalidVersion`, `NotInitialized`, `StaleVersion`.
    """
    validate_scan_budget(budget)

    def write(alias: str, expected: int | None) -> DefaultPolicy:
        _require_initialized(alias)
        return write_policy(alias, expected, scan_budget=budget)

    return write_each(write, expected_version, using)


def put_override(
    tenant_id: TenantKey | None, cap: int, *, expected_version: int | None = None, using: str | None = None
) -> Override:
    """Give one scope its own cap, creating its partition if need be, and return the override.

    Version 0 is expected of a scope without one. Raises `InvalidTenant`, `InvalidCap`, `InvalidVersion`,
    `NotInitialized`, `StaleVersion`; a stale write leaves no partition behind.
    """
    scope_key = validate_scope(tenant_id)
    validate_cap(cap)
    validate_version(expected_version)
    alias = databases.for_tenant(scope_key, using)
    with audit.attributed(alias):
        _require_initialized(alias)
        if expected_version:
            version = _update_override(alias, scope_key, cap, expected_version)
        else:
            version = _upsert_override(alias, scope_key, cap, expected_version)
        _refuse_moved(alias, scope_key)
        announce(Partition, using=alias, scope_key=scope_key, cap=cap, version=version)
    return Override(scope_key=scope_key, cap=cap, version=version)


def reset_override(
    tenant_id: TenantKey | None, *, expected_version: int | None = None, using: str | None = None
) -> Override:
    """Make one scope inherit the default cap again; its partition and ring position stay.

    Raises `InvalidTenant`, `InvalidVersion`, `NotInitialized`, and `StaleVersion` also for a scope that has
    no partition.
    """
    scope_key = validate_scope(tenant_id)
    validate_version(expected_version)
    alias = databases.for_tenant(scope_key, using)
    with audit.attributed(alias):
        _require_initialized(alias)
        version = _update_override(alias, scope_key, None, expected_version)
        _refuse_moved(alias, scope_key)
        announce(Partition, using=alias, scope_key=scope_key, cap=None, version=version)
    return Override(scope_key=scope_key, cap=None, version=version)


def restore_row(alias: str) -> None:
    """Put back the pristine policy row where there is none; an existing row is neither changed nor locked."""
    with connections[alias].cursor() as cursor:
        cursor.execute(load("restore_policy_row"))


def require_scheduler(alias: str) -> None:
    """Raise unless the domain's claims obey the scheduling options, or will once a worker has started."""
    if get_settings().engine == "legacy" and get_default(using=alias).mode == "legacy":
        raise InactiveEngine("legacy", ", which has no weights, rates, groups or pauses")
    _require_initialized(alias)


def _require_initialized(alias: str) -> None:
    if not Policy.objects.using(alias).filter(id=1, initialized_at__isnull=False).exists():
        raise NotInitialized


def _refuse_moved(alias: str, scope_key: str) -> None:
    """Raise `TenantMoved` if the tenant has left. Call it while the partition is locked."""
    if len(databases.aliases()) > 1:
        partition = Partition.objects.using(alias).filter(scope_key=scope_key)
        if moved_to := partition.values_list("moved_to", flat=True).get():
            raise TenantMoved(moved_to)


def _update_override(alias: str, scope_key: str, cap: int | None, expected: int | None) -> int:
    partition = Partition.objects.using(alias).filter(scope_key=scope_key)
    matching = partition if expected is None else partition.filter(partition_version=expected)
    changed = matching.update(max_active=cap, partition_version=F("partition_version") + 1, updated_at=Now())
    found = partition.values_list("partition_version", flat=True).first()
    if not changed or found is None:
        raise StaleVersion(expected or 0, found)
    return found


def _upsert_override(alias: str, scope_key: str, cap: int, expected: int | None) -> int:
    with connections[alias].cursor() as cursor:
        cursor.execute(load("put_override"), {"scope_key": scope_key, "cap": cap, "expected": expected})
        row = cursor.fetchone()
    if row is None:
        found = (
            Partition.objects.using(alias)
            .filter(scope_key=scope_key)
            .values_list("partition_version", flat=True)
        )
        raise StaleVersion(expected or 0, found.first())
    return int(row[0])
