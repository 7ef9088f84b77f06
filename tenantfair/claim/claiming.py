"""Runs an engine's claim statement, and checks its arguments and its commit."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from django.db import DatabaseError

from tenantfair import databases
from tenantfair.claim.decode import another_shape, was_contended, with_payloads, without_zones
from tenantfair.claim.engines import Engine, TenantFair, get_engine
from tenantfair.claim.observe import observed, summarize
from tenantfair.claim.records import Answer, Call, ClaimBatch, Lease, Plan, Preference
from tenantfair.conf import get_settings
from tenantfair.db import Database, prepared, sqlstates
from tenantfair.exceptions import ClaimUnavailable, ConfigurationError
from tenantfair.sql import statement
from tenantfair.utils.quantities import is_integer, shown

# The refusals that arrive as an error instead of an error row. Nothing was claimed in either case.
_REFUSALS: Final = {
    sqlstates.READ_ONLY: "read_only_transaction",
    sqlstates.LOCK_NOT_AVAILABLE: "lock_contention",
}
_MOST_CALLS: Final = 32
_LONGEST_WALK: Final = 0.1
# The payloads of one lease that a claim with `leaves_large` reads.
_MOST_BYTES: Final = 256 * 1024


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
    ahead: bool = False,
    leaves_large: bool = False,
    renewed_before: datetime | None = None,
) -> ClaimBatch:
    """Claim up to `demand` runs in a transaction of its own, and return what was granted.

    `preference` matters at demand one: it picks between ready and expired work of one admission tier.
    The database's clock decides what is due or expired; `now` replaces it in tests. `queues` limits the claim
    to those queues, and each set of queues has its own cursor. If slots are shared, `reserve` is the part of
    the demand that is not lent to tenants above their share. `ahead` says that the leases may have to wait
    for threads; such a claim gets no run of a limited queue. With `leaves_large`, a lease with large payloads
    comes without them, and `execute()` reads them. With `renewed_before`, an expired lease is taken over only
    if its last renewal was before that time.

    `until` is a cursor position, as (laps, ring position). With it, the claim is repeated until a call grants
    something, no work is left, the cursor reaches `until`, 32 calls are made or 100 ms have passed. A given
    `preference` alternates between the calls. The last call's batch is returned.

    Raises `ClaimUnavailable`. Its reason is `open_transaction` inside an atomic block or with autocommit off,
    where the policy row would stay locked until the caller commits; `allow_in_transaction` lifts that, in
    tests and only without `until`. Raises `SchemaMismatch` when the database's function is another version's,
    `ValueError` for bad `queues` or `reserve`, and `ConfigurationError` for those with the legacy engine.
    """
    chosen = engine or get_engine()
    database = databases.default(using)
    options: dict[str, Any] = {"now": now, "renewed_before": renewed_before}
    if (reserve := validate_reserve(reserve)) or queues is not None:
        if not isinstance(chosen, TenantFair):
            raise ConfigurationError('queues and a reserve need TENANTFAIR["ENGINE"] = "tenant_fair"')
        options |= {"queues": validate_queues(queues), "reserve": reserve}
    if ahead and isinstance(chosen, TenantFair):
        options["ahead"] = True

    earlier: list[Call] = []
    give_up_at = time.monotonic() + _LONGEST_WALK
    while True:
        plan = chosen.plan(demand=demand, preference=preference, **options)
        may_join = allow_in_transaction and until is None
        batch = _claim_once(database, chosen, plan, demand, may_join, _MOST_BYTES if leaves_large else None)
        if until is None or batch.call.outcomes or batch.call.exhausted or batch.call.after >= until:
            break
        if len(earlier) + 1 == _MOST_CALLS or time.monotonic() >= give_up_at:
            break
        earlier.append(batch.call)
        if preference is not None:
            preference = "expired" if preference == "ready" else "ready"
    if len(get_settings().aliases) > 1:
        batch = replace(batch, leases=[lease._replace(database=database.alias) for lease in batch.leases])
    return replace(batch, earlier=earlier) if earlier else batch


def _claim_once(
    database: Database, engine: Engine, plan: Plan, demand: int, allow_in_transaction: bool, most: int | None
) -> ClaimBatch:
    connection = database.connection
    with observed(database.alias, engine, demand) as observation:
        own = connection.get_autocommit()
        if not own and not allow_in_transaction:
            raise ClaimUnavailable("open_transaction")
        # The caller's transaction keeps its own durability.
        unflushed = own and get_settings().claim_commits == "asynchronous"
        params = {**plan.params, "own": own, "unflushed": unflushed}
        try:
            columns, rows = prepared.fetch(connection, plan.sql, params)
        except DatabaseError as error:
            state = sqlstates.sqlstate(error)
            if state == sqlstates.UNDEFINED_COLUMN:
                raise another_shape(str(error).partition("\n")[0]) from error
            if state in _REFUSALS:
                raise ClaimUnavailable(_REFUSALS[state]) from error
            raise
        answer = Answer(columns, rows if connection.timezone is not None else without_zones(rows))
        batch = engine.decode(answer, demand=demand)
        summary = summarize(batch)
        if was_contended(answer) and not unflushed:
            batch = confirmed(database, batch)
        batch = _completed(database, batch, most)
        observation.update(summary)
        return batch


def _completed(database: Database, batch: ClaimBatch, most_bytes: int | None) -> ClaimBatch:
    """Read the payloads that did not fit into the claim's answer. Drop such leases if they have ended."""
    if not (bare := [lease for lease in batch.leases if lease.lacks_payloads]):
        return batch
    found = read_payloads(database, bare, most_bytes)
    if tokens := [lease.claim_token for lease in bare if lease.run_id not in found]:
        # A cancelled run keeps its place until it is known not to execute.
        database.execute("keep_keys", {"tokens": tokens, "are_executing": False})
    held = [each for each in batch.leases if each.run_id in found or not each.lacks_payloads]
    return replace(batch, leases=[found.get(each.run_id, each) for each in held])


def read_payloads(
    database: Database, bare: Sequence[Lease], most_bytes: int | None = None
) -> dict[UUID, Lease]:
    """Return by run id the leases that are still held, each with its payloads unless they exceed the size."""
    params = {**_identify(bare), "most_bytes": most_bytes}
    columns, rows = prepared.fetch(database.connection, statement("claimed_payloads"), params)
    leases = {lease.run_id: lease for lease in bare}
    return {row[0]: with_payloads(leases[row[0]], dict(zip(columns, row, strict=True))) for row in rows}


def _identify(leases: Sequence[Lease]) -> dict[str, str]:
    return {
        "run_ids": prepared.uuid_array([lease.run_id for lease in leases]),
        "tokens": prepared.uuid_array([lease.claim_token for lease in leases]),
    }


def confirmed(database: Database, batch: ClaimBatch) -> ClaimBatch:
    """Wait until a claim that committed asynchronously is on disk, and return its batch (decision 0010).

    The leases are dropped if the database no longer has them: behind a pooler, the connection can outlive a
    crash of the server.
    """
    if not batch.leases:
        return batch
    is_stored = database.prepared_rows("confirm_claim", _identify(batch.leases))
    return batch if is_stored else replace(batch, leases=[])


def validate_queues(queues: Iterable[str] | None) -> list[str] | None:
    """Return the names as a list; raise `ValueError` unless they are one or more non-empty strings."""
    if queues is None:
        return None
    names = [] if isinstance(queues, str) else list(queues)
    if not names or not all(isinstance(name, str) and name and "\0" not in name for name in names):
        raise ValueError(f"queues is None or a list of one or more queue names, not {shown(queues)}")
    return names


def validate_reserve(reserve: int) -> int:
    """Return `reserve` as a plain `int`; raise `ValueError` unless it is an integer in 0..2147483647."""
    if not is_integer(reserve, 0, 2**31 - 1):
        raise ValueError(f"reserve is an integer of 0 or more, not {shown(reserve)}")
    return int(reserve)
