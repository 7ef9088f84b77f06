"""What the policy facade returns, and what it accepts."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Final, Literal

from tenantfair.conf import MAX_CAP, LeaseRecovery, Share, is_queue_name
from tenantfair.exceptions import InvalidCap, InvalidOption, InvalidScanBudget, InvalidVersion
from tenantfair.models import MAX_SCAN_BUDGET, MIN_SCAN_BUDGET
from tenantfair.quantities import MAX_BURST

MAX_VERSION: Final = 2**63 - 1
MAX_WEIGHT: Final = 256

Mode = Literal["legacy", "tenant_fair"]
Limit = Literal["paused", "at_cap", "rate_limited"]


@dataclass(frozen=True, kw_only=True, slots=True)
class DefaultPolicy:
    """The domain's values. `cap` is None until the first boot; `configured` is what settings last asked for.

    `updated_at` is when the row was last written, by a claim as well, and None when there is no row.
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


@dataclass(frozen=True, kw_only=True, slots=True)
class Override:
    """One scope's override; `cap` None means that the scope inherits the default."""

    scope_key: str
    cap: int | None
    version: int


@dataclass(frozen=True, kw_only=True, slots=True)
class TenantOptions:
    """What is set for one scope. A `cap`, `rate` or `burst` of None inherits the domain's."""

    scope_key: str
    cap: int | None
    version: int
    weight: int
    rate: str | None
    burst: int | None
    parent: str | None
    paused: bool


@dataclass(frozen=True, kw_only=True, slots=True)
class Inspection:
    """One scope's cap and committed work, as one statement saw them; free of claim tokens.

    `queued`, `admitted_ready` and `admitted_claimed` count healthy runs that are due or claimed; `debt` is
    how many more runs are admitted than the cap allows; `unfinished` counts everything not finished, future,
    waiting and poisoned runs included; `oldest_due_wait` is how long the first unclaimed run has been due.
    `cap` is None until the domain is initialised, `ring_position` until the scope has a partition. Caps hold
    in mode `tenant_fair` only. `queued_is_exact` is false where a `count_limit` made `queued` a lower bound.

    `rate` and `burst` are those in force for the scope's own runs, and `paused` is its own pause. `held_by`
    names the limit that keeps all its due work from starting, be it the scope's, its parent's, a queue's or
    the domain's; `held_until` is when a rate next lets a run start. `parked` says that the scope has
    unfinished runs and none can start now. For a parent, these three describe the whole group.
    """

    scope_key: str
    cap: int | None
    source: Literal["override", "default"]
    default_version: int
    override_version: int
    queued: int
    admitted_ready: int
    admitted_claimed: int
    debt: int
    unfinished: int
    oldest_due_wait: timedelta | None
    ring_position: int | None
    admission_epoch: int
    mode: Mode
    queued_is_exact: bool = True
    weight: int = 1
    rate: str | None = None
    burst: int | None = None
    parent: str | None = None
    is_parent: bool = False
    paused: bool = False
    held_by: Limit | None = None
    held_until: datetime | None = None
    parked: bool = False


@dataclass(frozen=True, kw_only=True, slots=True)
class SyncResult:
    """What a worker start did: whether it wrote, whether it switched the mode, how many claims it adopted."""

    changed: bool
    switched: bool
    adopted: int
    policy: DefaultPolicy


def _is_integer(value: object, low: int, high: int) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and low <= value <= high


def validate_cap(cap: int) -> None:
    """Raise `InvalidCap` unless `cap` is an integer in 1..2147483647."""
    if not _is_integer(cap, 1, MAX_CAP):
        raise InvalidCap(f"a cap is an integer in 1..{MAX_CAP}, not {cap!r}")


def validate_scan_budget(budget: int) -> None:
    """Raise `InvalidScanBudget` unless `budget` is an integer in 32..4096."""
    if not _is_integer(budget, MIN_SCAN_BUDGET, MAX_SCAN_BUDGET):
        raise InvalidScanBudget(
            f"a scan budget is an integer in {MIN_SCAN_BUDGET}..{MAX_SCAN_BUDGET}, not {budget!r}"
        )


def validate_version(version: int | None) -> None:
    """Raise `InvalidVersion` unless `version` is None or an integer in 0..2**63-1."""
    if version is not None and not _is_integer(version, 0, MAX_VERSION):
        raise InvalidVersion(f"an expected version is an integer in 0..2**63-1, not {version!r}")


def validate_weight(weight: int) -> int:
    """Return `weight`; raise `InvalidOption` unless it is an integer in 1..256."""
    if not _is_integer(weight, 1, MAX_WEIGHT):
        raise InvalidOption("weight", f"a weight is an integer in 1..{MAX_WEIGHT}, not {weight!r}")
    return weight


def validate_burst(burst: int) -> int:
    """Return `burst`; raise `InvalidOption` unless it is an integer in 1..100000."""
    if not _is_integer(burst, 1, MAX_BURST):
        raise InvalidOption("burst", f"a burst is an integer in 1..{MAX_BURST}, not {burst!r}")
    return burst


def validate_queue(name: str) -> None:
    """Raise `InvalidOption` unless `name` can name a queue."""
    if not is_queue_name(name):
        raise InvalidOption("queue", f"a queue's name is text that is not empty, not {name!r}")
