"""Writes the settings to the policy when a worker starts, and restores the policy row after a flush."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import sha256
from typing import Any, Final, Literal, TypeVar

from django.db import DatabaseError, transaction
from django.db.models import F
from django.db.models.functions import Coalesce, Now

from tenantfair import audit, databases, schema
from tenantfair.conf import get_settings
from tenantfair.conf.values import Settings
from tenantfair.db import Database, sqlstates
from tenantfair.exceptions import InactiveEngine
from tenantfair.models import Policy, WorkerStatus
from tenantfair.policy.domain import DefaultPolicy, announce, describe, get_default
from tenantfair.policy.queues import limits_drift, queues_drift
from tenantfair.utils.quantities import rate_columns

T = TypeVar("T")

_DIGESTS_KEPT: Final = 20
_CANNOT_WRITE: Final = (sqlstates.READ_ONLY, sqlstates.INSUFFICIENT_PRIVILEGE, sqlstates.LOCK_NOT_AVAILABLE)

# How a worker's settings relate to those in force. See `standing()`.
Standing = Literal["in_force", "newer", "older", "superseded"]


@dataclass(frozen=True, kw_only=True, slots=True)
class SyncResult:
    """Whether `synchronize()` wrote the policy and switched the mode, and how many claims it adopted."""

    changed: bool
    switched: bool
    adopted: int
    policy: DefaultPolicy


def synchronize(using: str | None = None) -> SyncResult:
    """Write the settings to the policy, as a starting worker does, but whatever settings other workers have.

    The configured cap replaces the default cap only if the setting has changed since it was last written, and
    so does each queue's limit.

    The lease and its recovery, attempts, share, default rate and burst, and queue caps and turns follow the
    settings. If nothing differs, the call reads one row and takes no lock. Where `ENGINE` is `tenant_fair`, a
    legacy domain is switched permanently and its healthy claims are adopted in the same transaction. Pauses,
    the reaper's gates, the tenants' options, epochs and the cursor are never touched. Without `using` it
    writes to each database, and returns the result of the first.

    Raises `ConfigurationError` without a default cap, `SchemaMismatch` before anything is written, and
    `InactiveEngine` when `ENGINE` is `fifo` and the domain is not. If another session has locked a claimed
    run, the switch changes nothing and raises `OperationalError` (55P03); a starting worker tries again.
    """
    results = databases.on_each(lambda alias: _synchronize(alias, get_settings()), using)
    return results[databases.aliases(using)[0]]


def read_as_synchronized(database: Database, read: Callable[[], T]) -> T | None:
    """Return `read()` as it will be once the first worker has stored the settings, and store nothing.

    Call it in a legacy domain. It returns None if the FIFO engine is in use, or if the session cannot write.
    """
    settings, alias = get_settings(), database.alias
    if settings.engine != "tenant_fair" or Policy.objects.using(alias).exclude(settings_digest=None).exists():
        return None
    try:
        with database.read_committed():
            with database.short_lock_waits():
                _synchronize(alias, settings)
            found = read()
            transaction.set_rollback(True, using=alias)
    except DatabaseError as error:
        if sqlstates.sqlstate(error) not in _CANNOT_WRITE:
            raise
        return None
    return found


def adopt_settings(alias: str, settings: Settings) -> None:
    """Do what `synchronize()` does, and note that a worker with these settings has written them."""
    _synchronize(alias, settings, settings_digest(settings))


def has_new_rates(alias: str) -> bool:
    """Return whether the settings have rates or queue limits that no worker has stored yet."""
    row, settings = Policy.objects.using(alias).get(id=1), get_settings()
    has_new_default = row.rate_micros != rate_columns(settings.default_rate)["rate_micros"]
    has_new_in_queues = row.queue_rates != settings.queue_rates
    return has_new_default or has_new_in_queues or bool(limits_drift(row, settings.queue_limits))


def settings_digest(settings: Settings) -> str:
    """Return a short name for the values that the settings give to the policy."""
    columns = _columns(settings)
    values: list[object] = [settings.engine, settings.default_max_active_runs, columns]
    # Newer settings count only if they are used, because the last release must compute the same digest.
    if not settings.queue_rates:
        del columns["queue_rates"]
    if settings.queue_limits:
        values.append(settings.queue_limits)
    if settings.queue_turns:
        values.append(settings.queue_turns)
    return sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:8]


def standing(alias: str, settings: Settings) -> Standing | None:
    """Compare `settings` with those that a worker last wrote, by the order of their first use.

    They are "superseded" while a live worker has newer ones. None says that there is nothing to compare, or
    that the role may not see the other workers. Raises `InactiveEngine` like `synchronize()`.
    """
    row, digest = Policy.objects.using(alias).filter(id=1).first(), settings_digest(settings)
    if row is None or row.settings_digest is None:
        return None
    if row.settings_digest == digest:
        return "in_force"
    _require_engine(row, settings)
    history = row.settings_history or []
    if digest not in history or not Database(alias).value("may_read_workers"):
        return None
    newer = history[history.index(digest) + 1 :]
    if WorkerStatus.objects.using(alias).live().filter(settings_digest__in=newer).exists():
        return "superseded"
    return "older" if row.settings_digest in newer else "newer"


def _synchronize(alias: str, settings: Settings, digest: str | None = None) -> SyncResult:
    cap = settings.default_max_active_runs if settings.engine == "tenant_fair" else None
    schema.verify(alias)
    database = Database(alias)
    stored = Policy.objects.using(alias).filter(id=1).first()
    if stored is not None and digest in (None, stored.settings_digest) and not _drift(stored, settings, cap):
        return SyncResult(changed=False, switched=False, adopted=0, policy=describe(stored))
    with audit.acting_as("settings"), audit.attributed(alias):
        database.execute("restore_policy_row")
        locked = Policy.objects.using(alias).select_for_update(no_key=True).get(id=1)
        drift = _drift(locked, settings, cap)
        if drift or digest is not None:
            _note_writer(alias, locked, digest)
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


def _note_writer(alias: str, row: Policy, digest: str | None) -> None:
    history = row.settings_history or []
    if digest is not None and digest not in history:
        history = [*history, digest][-_DIGESTS_KEPT:]
    Policy.objects.using(alias).filter(id=1).update(settings_digest=digest, settings_history=history)


def _require_engine(row: Policy, settings: Settings) -> None:
    if settings.engine == "legacy" and row.admission_mode != Policy.Mode.LEGACY:
        raise InactiveEngine(row.admission_mode)


def _columns(settings: Settings) -> dict[str, Any]:
    """Return the columns that always follow the settings."""
    return {
        "lease_seconds": settings.lease_seconds,
        "lease_recovery": settings.lease_recovery,
        "max_attempts": settings.max_attempts,
        "share": settings.share,
        "burst": settings.default_burst,
        "queue_caps": settings.queue_caps,
        "queue_rates": settings.queue_rates,
        **rate_columns(settings.default_rate),
    }


def _drift(row: Policy, settings: Settings, cap: int | None) -> dict[str, Any]:
    """Return the columns that differ from the settings. `cap` is None for the legacy engine."""
    _require_engine(row, settings)
    drift = {column: value for column, value in _columns(settings).items() if getattr(row, column) != value}
    if cap is not None:
        drift |= queues_drift(row, settings)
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
