"""Writes the settings to the policy when a worker starts, and restores the policy row after a flush."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from django.db.models import F
from django.db.models.functions import Coalesce, Now

from tenantfair import audit, databases, schema
from tenantfair.conf import Settings, get_settings, require_default_cap
from tenantfair.db import Database
from tenantfair.exceptions import InactiveEngine
from tenantfair.models import Policy
from tenantfair.policy.domain import DefaultPolicy, announce, describe, get_default
from tenantfair.quantities import rate_columns


@dataclass(frozen=True, kw_only=True, slots=True)
class SyncResult:
    """Whether `synchronize()` wrote the policy and switched the mode, and how many claims it adopted."""

    changed: bool
    switched: bool
    adopted: int
    policy: DefaultPolicy


def synchronize(using: str | None = None) -> SyncResult:
    """Write the settings to the policy. A worker calls this before its first claim.

    The configured cap replaces the default cap only if the setting has changed since it was last written. The
    lease and its recovery, attempts, share, default rate and burst, and queue caps always follow the
    settings. If nothing differs, the call reads one row and takes no lock. Where `ENGINE` is `tenant_fair`, a
    legacy domain is switched permanently and its healthy claims are adopted in the same transaction. Pauses,
    the reaper's gates, the tenants' options, epochs and the cursor are never touched. Without `using` it
    writes to each database, and returns the result of the first.

    Raises `ConfigurationError` without a default cap, `SchemaMismatch` before anything is written, and
    `InactiveEngine` when `ENGINE` is `legacy` and the domain is not. If another session has locked a claimed
    run, the switch changes nothing and raises `OperationalError` (55P03); a starting worker tries again.
    """
    return databases.on_each(_synchronize, using)[databases.aliases(using)[0]]


def _synchronize(alias: str) -> SyncResult:
    settings = get_settings()
    cap = require_default_cap(settings) if settings.engine == "tenant_fair" else None
    schema.verify(alias)
    database = Database(alias)
    stored = Policy.objects.using(alias).filter(id=1).first()
    if stored is not None and not _drift(stored, settings, cap):
        return SyncResult(changed=False, switched=False, adopted=0, policy=describe(stored))
    with audit.acting_as("settings"), audit.attributed(alias):
        database.execute("restore_policy_row")
        locked = Policy.objects.using(alias).select_for_update(no_key=True).get(id=1)
        drift = _drift(locked, settings, cap)
        if not drift:
            return SyncResult(changed=stored is None, switched=False, adopted=0, policy=describe(locked))
        if locked.initialized_at is not None or cap is not None:
            drift |= {"policy_version": F("policy_version") + 1}
        Policy.objects.using(alias).filter(id=1).update(updated_at=Now(), **drift)
        switched = "admission_mode" in drift
        adopted = 0
        if switched:
            # All claims wait for this transaction, so it must not wait long for a run's row.
            with database.short_lock_waits():
                adopted = database.execute("adopt_claims")
        policy = get_default(using=alias)
        if policy.cap != locked.max_active:
            announce(Policy, using=alias, scope_key=None, cap=policy.cap, version=policy.version)
    return SyncResult(changed=True, switched=switched, adopted=adopted, policy=policy)


def _drift(row: Policy, settings: Settings, cap: int | None) -> dict[str, Any]:
    """Return the columns that differ from the settings. `cap` is None for the legacy engine."""
    if cap is None and row.admission_mode != Policy.Mode.LEGACY:
        raise InactiveEngine(row.admission_mode)
    wanted: dict[str, Any] = {
        "lease_seconds": settings.lease_seconds,
        "lease_recovery": settings.lease_recovery,
        "max_attempts": settings.max_attempts,
        "share": settings.share,
        "burst": settings.default_burst,
        "queue_caps": settings.queue_caps,
        **rate_columns(settings.default_rate),
    }
    drift = {column: value for column, value in wanted.items() if getattr(row, column) != value}
    if cap is not None:
        if row.admission_mode != Policy.Mode.TENANT_FAIR:
            drift["admission_mode"] = Policy.Mode.TENANT_FAIR
        if row.configured_max_active != cap:
            drift["configured_max_active"] = cap
        if row.configured_max_active != cap or row.max_active is None:
            drift["max_active"] = cap
            drift["initialized_at"] = Coalesce(F("initialized_at"), Now())
    return drift


def restore_policy_row(*, using: str, **_: Any) -> None:
    """Insert the policy row if it is missing. This receives `post_migrate`, which `flush` sends too.

    Does nothing where the domain is not installed. Where migrations of this app are turned off, as by
    `--no-migrations` in tests, it first installs what the migrations would have.
    """
    database = Database(using)
    if database.connection.vendor != "postgresql":
        return
    schema.install_unmigrated(using)
    if schema.is_installed(using):
        database.execute("restore_policy_row")
