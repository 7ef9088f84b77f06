"""Reads the scopes' effective caps and exact counts, without locks and without reading finished runs."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable
from contextlib import nullcontext
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Final, Literal

from django.db.models import Q

from tenantfair import databases
from tenantfair.conf import get_settings
from tenantfair.conf.values import MAX_CAP
from tenantfair.core.reasons import Limit
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import InactiveEngine, InvalidOption, NotInitialized
from tenantfair.models import Partition
from tenantfair.policy import placement, queue_overrides, queue_pauses
from tenantfair.policy.boot import read_as_synchronized
from tenantfair.policy.domain import Mode
from tenantfair.policy.options import CONFIGURED, quota_in_force
from tenantfair.tenants import TenantKey, tenant_text, validate_scope
from tenantfair.utils.quantities import is_integer, shown, written_rates

# The `count_limit` of the admin and of `tenantfair_inspect`.
COUNT_LIMIT: Final = 500


@dataclass(frozen=True, kw_only=True, slots=True)
class Inspection:
    """One scope's cap and committed work, as one statement saw them. It holds no claim token.

    The tenant's limits:

    - `cap` is the cap in force, and `source` says where it comes from. It is None until the domain is
      initialised. Caps apply only if `mode` is `tenant_fair`.
    - `rate`, `burst` and `max_backlog` are the other limits in force.
    - `weight`, `parent`, `is_parent`, `paused` and `paused_until` are the tenant's own options.
    - `queue_caps` and `queue_rates` are its limits in the queues of `QUEUE_CAPS` and `QUEUE_RATES`.
      `inactive_queue_caps` and `inactive_queue_rates` are its overrides for other queues.
    - `queue_pauses` has the end of each pause in a single queue, or None for a pause without an end.
      `held_queues` names those that are a task's hold.
    - `default_version` and `override_version` are the values for `expected_version`.

    Its work:

    - `queued`, `admitted_ready` and `admitted_claimed` count the runs that are due or claimed.
      `queued_is_exact` is false if a `count_limit` has made `queued` a lower bound.
    - `admitted_by_queue` counts the runs that count towards `queue_caps`.
    - `stopping` counts the cancelled or interrupted tasks that keep a slot until they have stopped.
    - `debt` is how many runs are above the cap.
    - `unfinished` counts all runs that have not finished, including future, waiting and poisoned ones.
    - `oldest_due_wait` is how long the first due run has waited.

    Its turns. For a parent, the first three describe the whole group:

    - `held_by` names the limit that keeps all its due runs from starting.
    - `held_until` is when a rate next allows a start.
    - `parked` says that claims skip the tenant, because none of its runs can start.
    - `ring_position` is its position in the order of turns, and `admission_epoch` how many turns it has had.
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
    max_backlog: int | None = None
    paused_until: datetime | None = None
    queue_caps: dict[str, int] = field(default_factory=dict, hash=False)
    admitted_by_queue: dict[str, int] = field(default_factory=dict, hash=False)
    inactive_queue_caps: dict[str, int] = field(default_factory=dict, hash=False)
    stopping: int = 0
    queue_rates: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)
    inactive_queue_rates: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)
    queue_pauses: dict[str, datetime | None] = field(default_factory=dict, hash=False)
    held_queues: tuple[str, ...] = ()

    @property
    def queue_debt(self) -> dict[str, int]:
        """How many more runs are admitted than the cap allows, for each queue in which that is so."""
        over = {queue: self.admitted_by_queue[queue] - cap for queue, cap in self.queue_caps.items()}
        return {queue: debt for queue, debt in over.items() if debt > 0}

    @property
    def is_full(self) -> bool:
        """Whether the scope has reached its backlog quota, so that enqueues are refused."""
        return self.max_backlog is not None and self.unfinished >= self.max_backlog


def inspect(tenant_id: TenantKey | None, *, using: str | None = None) -> Inspection:
    """Return one scope's effective cap and counts. An unknown scope reads as zeros and is not created.

    Before the first worker has started, it answers by the settings. Raises `InvalidTenant`, and
    `NotInitialized` or `InactiveEngine` with the legacy engine, which has no caps. `inspect_many()` raises
    neither of the last two.

    Inside a transaction that has enqueued, its own runs are counted first, which locks their tenants' counts
    until it ends.
    """
    scope_key = validate_scope(tenant_id)
    database = Database(placement.locate(scope_key, using))
    row = _read(database, [scope_key])[0]
    if row["mode"] != "tenant_fair":
        row = read_as_synchronized(database, lambda: _read(database, [scope_key])[0]) or row
    if not row["initialized"]:
        raise NotInitialized
    if row["mode"] != "tenant_fair":
        until = " until a worker starts with these settings, or policy.synchronize() is called"
        raise InactiveEngine(row["mode"], until if get_settings().engine == "tenant_fair" else "")
    return _decode(row)


def inspect_many(
    scope_keys: Iterable[TenantKey], *, count_limit: int | None = None, using: str | None = None
) -> dict[str, Inspection]:
    """Return the inspections of up to a few hundred scopes by scope key, from one statement per database.

    It also works in a legacy domain, which `mode` reports, and in an uninitialised one, where `cap` is None.

    With `count_limit`, the cost does not grow with a scope's backlog. `queued` is then a lower bound for a
    scope with that many queued runs and also that many scheduled, waiting or poisoned ones.
    """
    if count_limit is not None and not is_integer(count_limit, 1, MAX_CAP):
        raise ValueError(f"count_limit is None or an integer in 1..{MAX_CAP}, not {shown(count_limit)}")
    by_alias: dict[str, list[str]] = {}
    wanted = placement.locate_many(map(tenant_text, scope_keys), using)
    for key, alias in wanted.items():
        by_alias.setdefault(alias, []).append(key)
    rows = [row for alias, keys in by_alias.items() for row in _read(Database(alias), keys, count_limit)]
    inspections = {row["scope_key"]: _decode(row) for row in rows}
    return {key: inspections[key] for key in wanted}


def list_scopes(limit: int, *, using: str | None = None) -> list[str]:
    """Return up to `limit` keys of scopes with unfinished runs or any option, by database and ring order."""
    if limit is not None and not is_integer(limit, 0, sys.maxsize):
        raise InvalidOption("limit", f"limit is an integer in 0..{sys.maxsize}, not {shown(limit)}")
    scopes = Partition.objects.filter(Q(schedule__in_ring=True) | CONFIGURED).order_by(
        "schedule__ring_position"
    )
    keys = scopes.values_list("scope_key", flat=True)
    listed = (key for alias in databases.aliases(using) for key in keys.using(alias)[:limit])
    return list(dict.fromkeys(listed))[:limit]


def count_own_writes(database: Database) -> None:
    """Update the scopes' counters for the runs that the caller's open transaction has written."""
    if database.in_transaction:
        database.execute("fold_own_writes")


def _read(database: Database, scope_keys: list[str], count_limit: int | None = None) -> list[dict[str, Any]]:
    count_own_writes(database)
    with nullcontext() if count_limit is None else index_scans_only(database.alias):
        return database.dicts(
            "inspect_scopes", {"scope_keys": scope_keys, "count_limit": count_limit and int(count_limit)}
        )


def _decode(row: dict[str, Any]) -> Inspection:
    del row["initialized"]
    source: Literal["override", "default"] = "override" if row.pop("overridden") else "default"
    quota = quota_in_force(row.pop("max_backlog"))
    own, entries, admitted = (
        json.loads(row.pop(name) or "{}")
        for name in ("queue_caps", "default_queue_caps", "admitted_by_queue")
    )
    own_rates, rates = (
        written_rates(json.loads(row.pop(name) or "{}")) for name in ("queue_rates", "default_queue_rates")
    )
    pauses = queue_pauses.as_fields(json.loads(row.pop("queue_pauses") or "{}"), row.pop("now"))
    return Inspection(
        source=source,
        max_backlog=quota,
        queue_caps=queue_overrides.in_force(own, entries),
        admitted_by_queue=dict.fromkeys(entries, 0) | admitted,
        inactive_queue_caps=queue_overrides.inactive(own, entries),
        queue_rates=queue_overrides.rates_in_force(own_rates, rates),
        inactive_queue_rates=queue_overrides.inactive(own_rates, rates),
        **pauses,
        **row,
    )
