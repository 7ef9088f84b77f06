"""Claims runs. `claim_due()` is the entry point for both engines."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Final

from django.db import DatabaseError, connections

from tenantfair.claim.base import Answer, Call, ClaimBatch, Engine, Lease, Plan, Poisoned, Preference
from tenantfair.claim.decode import another_shape, was_contended, without_zones
from tenantfair.claim.durability import confirmed
from tenantfair.claim.legacy import Legacy
from tenantfair.claim.observe import Observation, Summary, summarize
from tenantfair.claim.parking import due_work_exists, next_claim_in, sweep
from tenantfair.claim.queues import validate_queues, validate_reserve
from tenantfair.claim.tenant_fair import TenantFair
from tenantfair.conf import get_settings
from tenantfair.db import prepared, sqlstates
from tenantfair.exceptions import ClaimUnavailable, ConfigurationError

__all__ = [
    "Call",
    "ClaimBatch",
    "Engine",
    "Lease",
    "Poisoned",
    "claim_due",
    "due_work_exists",
    "get_engine",
    "next_claim_in",
    "sweep",
]

_ENGINES: dict[str, Engine] = {engine.name: engine for engine in (TenantFair(), Legacy())}

# Refusals that the function could not turn into a row: nothing was claimed either way.
_REFUSALS: Final = {
    sqlstates.READ_ONLY: "read_only_transaction",
    sqlstates.LOCK_NOT_AVAILABLE: "lock_contention",
}
_MOST_CALLS: Final = 32
_LONGEST_WALK: Final = 0.1


def get_engine() -> Engine:
    """Return the engine `settings.TENANTFAIR` names."""
    return _ENGINES[get_settings().engine]


def claim_due(
    demand: int,
    *,
    preference: Preference | None = None,
    engine: Engine | None = None,
    using: str | None = None,
    now: datetime | None = None,
    until: tuple[int, int] | None = None,
    allow_in_transaction: bool = False,
    queues: Iterable[str] | None = None,
    reserve: int = 0,
) -> ClaimBatch:
    """Claim up to `demand` runs in a transaction of its own, and return what was granted.

    `preference` matters at demand one: it picks between ready and expired work of one admission tier.
    Due, lease and expiry are decided by the database's clock; `now` replaces it in tests. `queues` limits the
    claim to those queues, and each set of them has a cursor of its own. Where slots are shared, `reserve` is
    the part of the demand that is not lent to tenants above their share.

    With `until`, a cursor position as (laps, ring position), a call that is granted nothing is followed
    by another until one is granted something, nothing is left, the cursor has reached `until`, 32 are
    made, or 100 ms are over. A given `preference` is the first call's and alternates. The batch is the last
    call's.

    Raises `ClaimUnavailable`. Its reason is `open_transaction` inside an atomic block or with autocommit off,
    where the policy row would stay locked until the caller commits; `allow_in_transaction` lifts that, in
    tests and only without `until`. Raises `SchemaMismatch` when the database's function is another version's,
    `ValueError` for bad `queues` or `reserve`, and `ConfigurationError` for those with the legacy engine.
    """
    chosen = engine or get_engine()
    alias = using or get_settings().database
    options: dict[str, Any] = {"now": now, "until": until}
    if validate_reserve(reserve) or queues is not None:
        if not isinstance(chosen, TenantFair):
            raise ConfigurationError('queues and a reserve need TENANTFAIR["ENGINE"] = "tenant_fair"')
        options |= {"queues": validate_queues(queues), "reserve": reserve}

    earlier: list[Call] = []
    give_up_at = time.monotonic() + _LONGEST_WALK
    while True:
        plan = chosen.plan(demand=demand, preference=preference, **options)
        batch = _claim_once(alias, chosen, plan, demand, allow_in_transaction and until is None)
        if until is None or batch.call.outcomes or batch.call.exhausted or batch.call.after >= until:
            break
        if len(earlier) + 1 == _MOST_CALLS or time.monotonic() >= give_up_at:
            break
        earlier.append(batch.call)
        if preference is not None:
            preference = "expired" if preference == "ready" else "ready"
    if len(get_settings().aliases) > 1:
        batch = replace(batch, leases=[lease._replace(database=alias) for lease in batch.leases])
    return replace(batch, earlier=earlier) if earlier else batch


def _claim_once(
    alias: str, engine: Engine, plan: Plan, demand: int, allow_in_transaction: bool
) -> ClaimBatch:
    connection = connections[alias]

    def read(columns: Sequence[str], rows: Sequence[tuple[Any, ...]]) -> tuple[ClaimBatch, Summary, bool]:
        answer = Answer(columns, rows if connection.timezone is not None else without_zones(rows))
        batch = engine.decode(answer, demand=demand)
        return batch, summarize(batch), was_contended(answer)

    with Observation(using=alias, engine=engine, demand=demand) as observation:
        own = connection.get_autocommit()
        if not own and not allow_in_transaction:
            raise ClaimUnavailable("open_transaction")
        # The caller's transaction keeps its own durability.
        unflushed = own and get_settings().claim_commits == "asynchronous"
        params = {**plan.params, "own": own, "unflushed": unflushed}
        try:
            batch, summary, contended = prepared.read(connection, plan.sql, params, read)
        except DatabaseError as error:
            state = sqlstates.sqlstate(error)
            if state == sqlstates.UNDEFINED_COLUMN:
                raise another_shape(str(error).partition("\n")[0]) from error
            if state in _REFUSALS:
                raise ClaimUnavailable(_REFUSALS[state]) from error
            raise
        if contended and not unflushed:
            batch = confirmed(connection, batch)
        observation.summary = summary
        return batch
