"""Claiming: `claim_due()` is the only way in, whatever the engine."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Final, TypeVar
from weakref import WeakSet

from django.db import DatabaseError, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from tenantfair.claim import lap
from tenantfair.claim.base import Answer, Call, ClaimBatch, Engine, Lease, Plan, Poisoned, Preference
from tenantfair.claim.decode import another_shape, is_crowded
from tenantfair.claim.legacy import Legacy
from tenantfair.claim.observe import Observation, Summary, summarize
from tenantfair.claim.tenant_fair import TenantFair
from tenantfair.conf import get_settings
from tenantfair.db import prepared
from tenantfair.db.pipeline import Reader
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.sql import load

__all__ = ["Call", "ClaimBatch", "Engine", "Lease", "Poisoned", "claim_due", "due_work_exists", "get_engine"]

T = TypeVar("T")

_ENGINES: dict[str, Engine] = {engine.name: engine for engine in (TenantFair(), Legacy())}

# SQLSTATEs of refusals that the function could not turn into a row: nothing was claimed either way.
_REFUSALS: Final = {"25006": "read_only_transaction", "55P03": "lock_contention"}
_UNDEFINED_COLUMN: Final = "42703"
_FLUSHES_MESSAGES: Final = 17_00_00

# Connections whose last claim found another one under way.
_crowded: Final[WeakSet[BaseDatabaseWrapper]] = WeakSet()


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
) -> ClaimBatch:
    """Claim up to `demand` runs in a transaction of its own, and return what was granted.

    `preference` matters at demand one: it picks between ready and expired work of one admission tier.
    Due, lease and expiry are decided by the database's clock; `now` replaces it in tests.

    With `until`, a place of the cursor as (laps, ring position), a call that is granted nothing is followed
    by another, in a transaction of its own, until one is granted something, the cursor has come to that
    place, 32 are made, or 100 ms are over. They cost one exchange with the server (decision 0017). A given
    `preference` is the first call's and alternates. The batch is that of the last.

    Raises `ClaimUnavailable`; its reason is `open_transaction` inside an atomic block or with autocommit off,
    where the domain's policy row would stay locked until somebody else's commit; `allow_in_transaction` lifts
    that, in tests and only without `until`. Raises `SchemaMismatch` when the database's function is another
    version's.
    """
    settings = get_settings()
    alias = using or settings.database
    chosen = engine or _ENGINES[settings.engine]
    with Observation(using=alias, engine=chosen, demand=demand) as observation:
        connection = connections[alias]
        own = connection.get_autocommit()
        if not own and (until is not None or not allow_in_transaction):
            raise ClaimUnavailable("open_transaction")
        plan = chosen.plan(demand=demand, preference=preference, now=now, until=until)
        # Somebody else's transaction keeps its own durability.
        waits = own and settings.claim_commits == "synchronous"
        # Where others were claiming a moment ago, the wait for the disk follows the claim's commit at once.
        follows = waits and not plan.lap and connection in _crowded

        def read(columns: Sequence[str], rows: Sequence[tuple[Any, ...]]) -> tuple[ClaimBatch, Summary, bool]:
            *earlier, answer = _answers(connection, plan, Answer(columns, rows))
            observation.earlier = [chosen.decode(each, demand=demand).call for each in earlier]
            batch = chosen.decode(answer, demand=demand)
            if earlier:
                batch = replace(batch, earlier=observation.earlier)
            return batch, summarize(batch), is_crowded(answer)

        params = {**plan.params, "own": own, "unflushed": own and (follows or not waits)}
        flush = _flush_statement(connection) if follows else None
        batch, summary, crowded = _ask(connection, plan.sql, params, read, then=flush)
        (_crowded.add if crowded else _crowded.discard)(connection)
        if waits and not follows and batch.call.outcomes and (plan.lap or crowded):
            # Nothing starts that a crash of the server could forget.
            _ask(connection, _flush_statement(connection), {}, lambda columns, rows: None)
        observation.summary = summary
        return batch


def _ask(
    connection: BaseDatabaseWrapper,
    sql: str,
    params: Mapping[str, Any],
    read: Reader[T],
    *,
    then: str | None = None,
) -> T:
    """Run a statement and return what `read` makes of its columns and rows; then run the other."""
    try:
        return prepared.read(connection, sql, params, read, then=then)
    except DatabaseError as error:
        state = getattr(error.__cause__, "sqlstate", None) or ""
        if state == _UNDEFINED_COLUMN:
            raise another_shape(str(error).partition("\n")[0]) from error
        if state not in _REFUSALS:
            raise
        raise ClaimUnavailable(_REFUSALS[state]) from error


def flush_statement(server_version: int) -> str:
    """Return the statement that waits for the log to be on disk, by the server's version as libpq has it."""
    return load("flush_claims" if server_version >= _FLUSHES_MESSAGES else "flush_claims_before_17")


def _flush_statement(connection: Any) -> str:
    """As above, for a connection, of whose versions the type stubs know nothing."""
    return flush_statement(connection.pg_version)


def _answers(connection: BaseDatabaseWrapper, plan: Plan, answer: Answer) -> list[Answer]:
    """Return what each call of the plan's statement came to, with times as Django hands them out."""
    answers = [answer]
    if plan.lap:
        session: Any = connection.connection
        answers = lap.answers(answer, session.info.timezone)
    if connection.timezone is None:
        answers = [Answer(each.columns, [tuple(map(_naive, row)) for row in each.rows]) for each in answers]
    return answers


def _naive(value: Any) -> Any:
    """Return a time as Django hands it out without USE_TZ: in the session's time zone, and not saying so."""
    return value.replace(tzinfo=None) if isinstance(value, datetime) else value


def due_work_exists(*, using: str | None = None) -> bool:
    """Return whether a claim could be granted anything; reads only, locks nothing, may err towards True."""
    _, ((found,),) = prepared.fetch(connections[using or get_settings().database], load("due_work_exists"))
    return bool(found)
