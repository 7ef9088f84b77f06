"""Ends expired leases: each run is scheduled again after a back-off, or poisoned at its last attempt."""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final, Literal
from uuid import UUID

from django.db import transaction
from django.db.models import QuerySet

from tenantfair import audit, databases, metrics
from tenantfair.claim import Poisoned
from tenantfair.databases import on_each
from tenantfair.db import Database, wakeups
from tenantfair.exceptions import DatabasesUnavailable
from tenantfair.execution.poisoned import report_poisoned
from tenantfair.leases.expired import DEFAULT_LIMIT, Action, StaleLease, find, oldest, validate_selection
from tenantfair.policy import DefaultPolicy, get_default
from tenantfair.runs.attempts.outages import spare_leases

logger = logging.getLogger("tenantfair.leases")

_BACKOFF_SECONDS: Final = 10
_MOST_DOUBLINGS: Final = 10
_RUNS_RECORDED: Final = 20

Refusal = Literal["actor_required", "domain_paused", "reaper_disabled", "dry_run_only"]


@dataclass(frozen=True, kw_only=True, slots=True)
class ReapedLease:
    """What a reap did with one run. A poisoned run has neither a `backoff` nor a `due_at`."""

    run_id: UUID
    tenant_id: str | None
    action: Action
    attempts: int
    backoff: timedelta | None
    due_at: datetime | None


@dataclass(frozen=True, kw_only=True, slots=True)
class ReapResult:
    """What a reap did, or the `reason` why it was refused and changed nothing."""

    reason: Refusal | None = None
    actions: tuple[ReapedLease, ...] = ()

    @property
    def refused(self) -> bool:
        return self.reason is not None

    @property
    def retried(self) -> int:
        """How many runs were scheduled again."""
        return sum(each.action == "retry" for each in self.actions)

    @property
    def dead_lettered(self) -> int:
        """How many runs were poisoned."""
        return len(self.actions) - self.retried


def reap(
    actor: str | None = None,
    limit: int = DEFAULT_LIMIT,
    *,
    among: QuerySet[Any] | None = None,
    using: str | None = None,
) -> ReapResult:
    """End up to `limit` expired leases as `stale()` predicts, and record `actor` in each tenant's history.

    It is refused without an actor, while the domain is paused, and until `policy.put_reaper()` has opened
    both gates. Runs that another session has locked are skipped. Claims wait until the transaction ends.
    Leases that an outage may have aged are first given a short time to be renewed, and are not reaped yet.
    Raises `InvalidOption` for a bad `limit` or `among`, and for an actor that is not printable text.
    """
    validate_selection(limit, among)
    if actor is None or (isinstance(actor, str) and not actor.strip()):
        return ReapResult(reason="actor_required")
    with audit.acting_as(actor):
        try:
            # Checked without a lock first, so that a refusal never makes a claim wait.
            policies = on_each(lambda alias: get_default(using=databases.get(alias).alias), using)
            for policy in policies.values():
                if reason := refusal(policy):
                    return ReapResult(reason=reason)
            limits = Counter(dict.fromkeys(policies, limit))
            if len(limits) > 1:
                limits = Counter(alias for alias, _ in oldest(limit, among, using))
        except DatabasesUnavailable as error:
            # The other databases were only read.
            raise DatabasesUnavailable(error.unavailable, []) from error.__cause__
        results = on_each(lambda alias: _reap_one(Database(alias), limits[alias], among), using).values()
    actions = tuple(action for result in results for action in result.actions)
    return ReapResult(actions=actions) if actions else next((r for r in results if r.refused), ReapResult())


def _reap_one(database: Database, limit: int, among: QuerySet[Any] | None) -> ReapResult:
    """Reap on one database, in one transaction."""
    if not limit:
        return ReapResult()
    spare_leases(database)
    with database.read_committed():
        # With the lock, no reap commits after a pause or the closing of a gate has returned.
        database.execute("share_policy")
        policy = get_default(using=database.alias)
        if reason := refusal(policy):
            return ReapResult(reason=reason)
        expired = find(database, limit, among, policy, lock=True)
        return ReapResult(actions=_end(database, expired, policy) if expired else ())


def refusal(policy: DefaultPolicy) -> Refusal | None:
    """Return why `policy` allows no reap, or None if it does."""
    if policy.paused:
        return "domain_paused"
    if not policy.reaper_enabled:
        return "reaper_disabled"
    return "dry_run_only" if policy.reaper_dry_run_only else None


def backoff(lease: StaleLease) -> timedelta | None:
    """Return the pause before the next start: 10 s, doubled for each earlier attempt up to ten times."""
    if lease.would_action == "dead_letter":
        return None
    # A checkpoint resets the count to zero.
    return timedelta(seconds=_BACKOFF_SECONDS << min(max(lease.attempts - 1, 0), _MOST_DOUBLINGS))


def _end(
    database: Database, expired: Mapping[int, StaleLease], policy: DefaultPolicy
) -> tuple[ReapedLease, ...]:
    """End the locked leases and write the history. Poisoned runs are reported after the commit."""
    backoffs = list(map(backoff, expired.values()))
    rows = database.rows("reap_leases", {"ids": list(expired), "backoffs": backoffs})
    written = {row[0]: row[1:] for row in rows}
    actions, poisoned = [], []
    for (key, lease), pause in zip(expired.items(), backoffs, strict=True):
        due_at, poisoned_at, poison_reason = written[key]
        run: dict[str, Any] = {"run_id": lease.run_id, "tenant_id": lease.tenant_id}
        actions.append(
            ReapedLease(
                **run, action=lease.would_action, attempts=lease.attempts, backoff=pause, due_at=due_at
            )
        )
        if poisoned_at is not None:
            poisoned.append(
                Poisoned(
                    **run,
                    task_path=lease.task_path,
                    poisoned_at=poisoned_at,
                    poison_reason=poison_reason,
                    work_class="expired",
                )
            )
    _record(database, actions)
    transaction.on_commit(partial(_report, poisoned, policy, database.alias), using=database.alias)
    # The freed slots may let other runs start.
    wakeups.request(database.alias)
    return tuple(actions)


def _record(database: Database, actions: Sequence[ReapedLease]) -> None:
    by_tenant = defaultdict(list)
    for each in actions:
        by_tenant[each.tenant_id or ""].append(each)
    changes = []
    for scope_key, reaped in by_tenant.items():
        own = ReapResult(actions=tuple(reaped))
        after = {
            "retried": own.retried,
            "poisoned": own.dead_lettered,
            "runs": [str(each.run_id) for each in reaped[:_RUNS_RECORDED]],
        }
        changes.append((scope_key, {"expired": len(reaped)}, after))
    audit.record_each("reap", changes, using=database.alias)


def _report(poisoned: Sequence[Poisoned], policy: DefaultPolicy, using: str) -> None:
    for run in poisoned:
        report_poisoned(logger, run, None, using=using)
        if policy.mode == "tenant_fair":
            metrics.increment("tenantfair_admission_releases_total", reason="poison")
