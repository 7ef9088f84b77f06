"""Reads and writes the domain's policy row: default cap, scan budget, pauses and the reaper's gates."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from itertools import islice
from typing import Any, Final, Literal, cast

from django.db import Error, models, transaction
from django.db.models import Case, F, When
from django.db.models.functions import Coalesce, Now

from tenantfair import audit, databases, frameworks
from tenantfair.compat import AnyTask, Task
from tenantfair.conf import get_settings
from tenantfair.conf.values import LEAVE_FIFO, LeaseRecovery, Share
from tenantfair.core.task_paths import paths_of, stored_paths, task_paths
from tenantfair.db import Database, wakeups
from tenantfair.db.plans import index_scans_only
from tenantfair.db.transactions import all_kept_usable, has_broken_transaction
from tenantfair.exceptions import (
    InactiveEngine,
    InvalidOption,
    InvalidScanBudget,
    InvalidVersion,
    NotInitialized,
    StaleVersion,
)
from tenantfair.models import MAX_SCAN_BUDGET, MIN_SCAN_BUDGET, Policy
from tenantfair.policy import aside
from tenantfair.policy.options import validate_cap
from tenantfair.signals import cap_changed
from tenantfair.utils.quantities import is_integer, shown, written_rates

MAX_VERSION: Final = 2**63 - 1
# How many batches of runs the pause or the resume of a task goes through before it returns.
_BATCHES_AT_ONCE: Final = 120
# The claim gives each entry of `queue_limits` its own turns. This keeps the entry of a queue without a limit.
OWN_TURNS: Final = {"turns": True}

Mode = Literal["legacy", "tenant_fair"]


@dataclass(frozen=True, kw_only=True, slots=True)
class QueueLimit:
    """The cap and the rate that all tenants share in one queue."""

    cap: int | None = None
    rate: str | None = None
    burst: int | None = None


@dataclass(frozen=True, kw_only=True, slots=True)
class DefaultPolicy:
    """The domain's policy. `cap` is None until it is initialised.

    `configured` is the cap that the settings last asked for. `updated_at` is the time of the row's last
    write, which may be a claim, and None if there is no row.
    """

    cap: int | None
    version: int
    configured: int | None
    mode: Mode
    scan_budget: int
    lease_seconds: int
    max_attempts: int
    updated_at: datetime | None
    share: Share = "starts"
    rate: str | None = None
    burst: int | None = None
    queue_caps: dict[str, int] = field(default_factory=dict, hash=False)
    paused: bool = False
    paused_queues: tuple[str, ...] = ()
    lease_recovery: LeaseRecovery = "automatic"
    reaper_enabled: bool = False
    reaper_dry_run_only: bool = True
    paused_tasks: tuple[str, ...] = ()
    queue_limits: dict[str, QueueLimit] = field(default_factory=dict, hash=False)
    queue_pause_ends: dict[str, datetime] = field(default_factory=dict, hash=False)
    queue_rates: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)


# The values of a new policy row, also used while the row is missing.
PRISTINE: Final = DefaultPolicy(
    cap=None,
    version=0,
    configured=None,
    mode="legacy",
    scan_budget=32,
    lease_seconds=60,
    max_attempts=5,
    updated_at=None,
)


def describe(row: Policy) -> DefaultPolicy:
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
        queue_rates=written_rates(row.queue_rates),
        paused=row.paused,
        paused_queues=tuple(row.paused_queues),
        paused_tasks=tuple(row.paused_tasks),
        lease_recovery=cast(LeaseRecovery, row.lease_recovery),
        reaper_enabled=row.reaper_enabled,
        reaper_dry_run_only=row.reaper_dry_run_only,
        queue_limits={
            name: QueueLimit(cap=limit.get("cap"), rate=limit.get("rate"), burst=limit.get("burst"))
            for name, limit in sorted(row.queue_limits.items())
            if limit != OWN_TURNS
        },
        queue_pause_ends={name: datetime.fromisoformat(end) for name, end in row.queue_pause_ends.items()},
    )


def get_default(*, using: str | None = None) -> DefaultPolicy:
    """Return the domain's policy. Until it is initialised, `cap` is None and `version` is 0."""
    row = Policy.objects.using(databases.aliases(using)[0]).filter(id=1).first()
    return PRISTINE if row is None else describe(row)


def put_default(cap: int, *, expected_version: int | None = None, using: str | None = None) -> DefaultPolicy:
    """Set the default cap and return the new policy.

    If no worker has started yet, the mode does not change, and the first worker replaces this cap with the
    configured one. Lowering the cap stops no run. Raises `InvalidCap`, `InvalidVersion`, `StaleVersion`.
    """
    validate_cap(cap)
    return _write_each(partial(_write_default, cap), expected_version, using)


def _write_default(cap: int, alias: str, expected: int | None) -> DefaultPolicy:
    Database(alias).execute("restore_policy_row")
    policy = _write_policy(
        alias, expected, max_active=cap, initialized_at=Coalesce(F("initialized_at"), Now())
    )
    announce(Policy, using=alias, scope_key=None, cap=cap, version=policy.version)
    return policy


def put_scan_budget(
    budget: int, *, expected_version: int | None = None, using: str | None = None
) -> DefaultPolicy:
    """Set how many ring positions one claim call may inspect, and return the new policy.

    Raises `InvalidScanBudget`, `InvalidVersion`, `NotInitialized`, `StaleVersion`.
    """
    if not is_integer(budget, MIN_SCAN_BUDGET, MAX_SCAN_BUDGET):
        raise InvalidScanBudget(
            f"a scan budget is an integer in {MIN_SCAN_BUDGET}..{MAX_SCAN_BUDGET}, not {shown(budget)}"
        )

    def write(alias: str, expected: int | None) -> DefaultPolicy:
        expected = initialize(alias, expected)
        return _write_policy(alias, expected, scan_budget=budget)

    return _write_each(write, expected_version, using)


def put_reaper(
    *,
    enabled: bool | None = None,
    dry_run_only: bool | None = None,
    expected_version: int | None = None,
    using: str | None = None,
) -> DefaultPolicy:
    """Set the given gates of `leases.reap()`, and return the policy.

    Reaping works only while `enabled` is true and `dry_run_only` is false. Both gates start closed.
    Raises `InvalidOption` unless at least one is given and each is a boolean, `InvalidVersion`, and
    `StaleVersion`.
    """
    given = {"enabled": enabled, "dry_run_only": dry_run_only}
    gates = {name: value for name, value in given.items() if value is not None}
    if not gates:
        raise InvalidOption("enabled", "give enabled, dry_run_only or both")
    for name, value in gates.items():
        if not isinstance(value, bool):
            raise InvalidOption(name, f"{name} is True or False, not {shown(value)}")
    columns = {f"reaper_{name}": value for name, value in gates.items()}
    # A policy without a default cap keeps version 0, and a legacy domain may never get one.
    version = Case(When(initialized_at=None, then=F("policy_version")), default=F("policy_version") + 1)

    def write(alias: str, expected: int | None) -> DefaultPolicy:
        Database(alias).execute("restore_policy_row")
        return _write_policy(alias, expected, policy_version=version, **columns)

    return _write_each(write, expected_version, using)


def pause_domain(*, expected_version: int | None = None, using: str | None = None) -> DefaultPolicy:
    """Start no more runs at all, and return the policy. Running runs end as usual, and enqueues go on.

    Raises `InvalidVersion`, `NotInitialized`, `StaleVersion`, and `InactiveEngine` with the legacy engine.
    """
    return edit_policy(lambda row: {"paused": True}, expected_version, using)


def resume_domain(*, expected_version: int | None = None, using: str | None = None) -> DefaultPolicy:
    """End the pause of the domain. Paused tenants, queues and tasks stay paused."""
    return edit_policy(lambda row: {"paused": False}, expected_version, using)


def pause_task(
    task: AnyTask | str, *, expected_version: int | None = None, using: str | None = None
) -> DefaultPolicy:
    """Start no more runs of this task, or of the task with this path or name, and return the policy.

    Its runs keep their order and delay no others. Those under a former path of the task are paused too.
    Raises the errors of `pause_queue()`.
    """
    return pause_paths(paths_to_pause(task, using), expected_version=expected_version, using=using)


def paths_to_pause(task: AnyTask | str, using: str | None) -> set[str]:
    """Return all paths of a task. This reads the unfinished runs, so call it before locking the policy."""
    path = _task_path(task)
    # An unknown path is paused as it is, because workers may have other code.
    if not (paths := stored_paths(path)):
        return {path}
    if path in paths and not frameworks.is_foreign(path):
        paths |= paths_of(
            path, {each for alias in databases.aliases(using) for each in _pending_paths(alias)}
        )
    return paths


def _pending_paths(alias: str) -> list[str]:
    try:
        with index_scans_only(alias):
            return [path for (path,) in Database(alias).rows("pending_task_paths")]
    except Error as error:
        if has_broken_transaction(error):
            raise
        # A pause must work in an emergency, and for a role that may not read runs.
        return []


def pause_paths(
    paths: set[str], *, expected_version: int | None = None, using: str | None = None
) -> DefaultPolicy:
    """Pause the result of `paths_to_pause()`, and return the policy."""

    def columns(row: Policy) -> dict[str, Any]:
        record_pauses_again(row, "task", paths.intersection(row.paused_tasks))
        return {"paused_tasks": sorted({*row.paused_tasks, *paths})}

    written = edit_policy(columns, expected_version, using)
    _begin_after_commit(aside.set_aside, using)
    return written


def record_pauses_again(row: Policy, kind: Literal["queue", "task"], names: set[str]) -> None:
    """Record pauses that change no column. Their entries keep an older page of the admin from ending them."""
    if names:
        subjects = json.dumps([{kind: name} for name in sorted(names)])
        Database(str(row._state.db)).execute("name_repeated_pauses", [subjects])


def resume_task(
    task: AnyTask | str, *, expected_version: int | None = None, using: str | None = None
) -> DefaultPolicy:
    """End the pause of this task under each of its paths, and return the policy."""
    path = _task_path(task)
    own = {*task_paths(path), *stored_paths(path)}
    # Before the policy is locked, because this imports modules.
    paths = own | {each for each in get_default(using=using).paused_tasks if own & stored_paths(each)}
    written = edit_policy(
        lambda row: {"paused_tasks": sorted(set(row.paused_tasks) - paths)}, expected_version, using
    )
    _begin_after_commit(aside.put_back, using)
    return written


def _begin_after_commit(begin: Callable[[Database], Iterator[None]], using: str | None) -> None:
    """Take the first steps of a pass once the policy row is free for claims. Workers do what is left."""

    def take_steps(alias: str) -> None:
        with suppress(Error):
            aside.finish(islice(begin(Database(alias)), _BATCHES_AT_ONCE))

    for alias in databases.aliases(using):
        transaction.on_commit(partial(take_steps, alias), using=alias)


def _task_path(task: object) -> str:
    path = task.module_path if isinstance(task, Task) else task
    if not isinstance(path, str) or not path or not path.isprintable() or path != path.strip():
        raise InvalidOption("task", f"task is a Task or its dotted path, not {shown(task)}")
    return path


def edit_policy(
    columns: Callable[[Policy], dict[str, Any]], expected_version: int | None, using: str | None
) -> DefaultPolicy:
    """Write the values that `columns` computes from the locked policy row, and wake the workers."""

    def write(alias: str, expected: int | None) -> DefaultPolicy:
        require_scheduler(alias)
        expected = initialize(alias, expected)
        row = Policy.objects.using(alias).select_for_update(no_key=True).get(id=1)
        written = _write_policy(alias, expected, **columns(row))
        wakeups.request(alias)
        return written

    return _write_each(write, expected_version, using)


def _write_each(
    write: Callable[[str, int | None], DefaultPolicy], expected: int | None, using: str | None
) -> DefaultPolicy:
    """Call `write` in a transaction on `using`, or else on each database, and return the first result.

    Versions differ between databases. `expected` is compared on the first, which `get_default()` reads;
    if it is stale, no database is written.
    """
    validate_version(expected)

    def write_on(alias: str, version: int | None = None) -> DefaultPolicy:
        with audit.attributed(alias):
            return write(alias, version)

    first = databases.aliases(using)[0]
    checked = {} if expected is None else {first: write_on(first, expected)}
    return databases.on_each(lambda alias: checked.get(alias) or write_on(alias), using)[first]


def _write_policy(alias: str, expected: int | None, **values: Any) -> DefaultPolicy:
    """Update the policy row if its version is the expected one, and return the new policy."""
    policy = Policy.objects.using(alias).filter(id=1)
    matching = policy if expected is None else policy.filter(policy_version=expected)
    values = {"policy_version": F("policy_version") + 1, "updated_at": Now(), **values}
    if not matching.update(**values):
        raise StaleVersion(expected or 0, policy.values_list("policy_version", flat=True).first())
    return describe(policy.get())


def announce(
    sender: type[models.Model], *, using: str, scope_key: str | None, cap: int | None, version: int
) -> None:
    """Send `cap_changed` and wake idle workers after the commit, or at once outside a transaction."""

    @all_kept_usable()  # the caller may still have a transaction on another database
    def send() -> None:
        cap_changed.send_robust(sender=sender, using=using, scope_key=scope_key, cap=cap, version=version)

    transaction.on_commit(send, using=using)
    wakeups.request(using)


def require_scheduler(alias: str) -> None:
    """Raise `InactiveEngine` or `NotInitialized` unless the domain accepts scheduling options."""
    # A legacy domain accepts them if the next worker will switch it to tenant-fair claims.
    if get_settings().engine == "legacy" and get_default(using=alias).mode == "legacy":
        raise InactiveEngine("legacy", f", which has no weights, rates, groups or pauses: {LEAVE_FIFO}")
    if not has_default_cap(alias):
        raise NotInitialized


def has_default_cap(alias: str) -> bool:
    """Return whether a default cap is stored, or `initialize()` would store one."""
    return _configured_cap() is not None or _is_initialized(alias)


def initialize(alias: str, expected: int | None = None) -> int | None:
    """Store the default cap of the settings if none is stored. Raises `NotInitialized` if they have none.

    Call it in the transaction of a write. It returns the policy version that this write should expect in
    place of `expected`. The mode is left to the first worker, because FIFO workers may still be running.
    """
    if _is_initialized(alias):
        return expected
    if (cap := _configured_cap()) is None:
        raise NotInitialized
    if expected is not None:
        return _write_default(cap, alias, expected).version
    with suppress(StaleVersion):  # another process was faster
        _write_default(cap, alias, PRISTINE.version)
    return None


def _configured_cap() -> int | None:
    settings = get_settings()
    return settings.default_max_active_runs if settings.engine == "tenant_fair" else None


def _is_initialized(alias: str) -> bool:
    return Policy.objects.using(alias).filter(id=1, initialized_at__isnull=False).exists()


def validate_version(version: int | None) -> None:
    if version is not None and not is_integer(version, 0, MAX_VERSION):
        raise InvalidVersion(f"an expected version is an integer in 0..2**63-1, not {shown(version)}")
