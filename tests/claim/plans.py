"""Tables in many shapes, and bounds on the pages that the claim's statements touch in them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from psycopg import sql

from tests.support.claims import MAX_ATTEMPTS, NOW, ClaimDomain, Session, at, open_claim_domain
from tests.support.db.rows import ALL_TABLES, without_autovacuum

PER_CALL = 100
PER_OUTCOME = 60
# To judge one tenant: its lanes, and its admitted runs up to a cap of 10.
PER_TENANT = 80
# Of admitted runs that can start again, a visit and the parking read a bounded number.
PER_TENANT_WITH_RESTARTS = 200
# Parking deletes up to 1,024 nudges of a tenant at a time.
PER_TENANT_WITH_NUDGES = 3500
PER_FOLD = 80
# The idle check judges fewer than 32 tenants, and a sweep as many as it is told.
MOST_JUDGED = 32

DUE = "timestamptz '2026-01-01' - n * interval '1 s'"
FINISHED = {"status": "'completed'", "finished_at": "now()"}
QUEUED = {"wake_at": DUE}
FUTURE = {"wake_at": "timestamptz '2026-01-01' + n * interval '1 s'"}
READY = {"wake_at": DUE, "tenant_admitted_at": "timestamptz '2025-12-01'"}
EXPIRED = {
    "claim_token": "gen_random_uuid()",
    "claimed_at": "timestamptz '2025-12-31' - n * interval '1 s'",
    "tenant_admitted_at": "timestamptz '2025-12-01'",
}
LIVE = EXPIRED | {"claimed_at": "timestamptz '2026-01-01'"}
SPENT = {"claim_attempts": "CASE WHEN n % 3 = 0 THEN 5 ELSE 1 END"}


@dataclass(frozen=True)
class Shape:
    """How to fill the tables, and the outcomes of calls with a demand of 1, 8 and 50."""

    fill: Callable[[ClaimDomain, int], None]
    cap: int = 10
    outcomes: tuple[int, int, int] = (1, 8, 50)
    per_tenant: int = PER_TENANT
    queues: list[str] | None = None


def fill(claim_domain: ClaimDomain, tenant: str, columns: dict[str, str], rows: int) -> None:
    values = {"tenant_id": tenant, "task_path": "'t'", **columns}
    claim_domain.db.execute(
        f"INSERT INTO tenantfair_run ({', '.join(values)})"
        f" SELECT {', '.join(values.values())} FROM generate_series(1, {rows}) AS n"
    )


def finished_and_ten_due(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'t' || n % 10", FINISHED, rows)
    fill(claim_domain, "'t' || n % 10", QUEUED, 10)


def future_and_one_due(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'future'", FUTURE, rows)
    fill(claim_domain, "'due'", QUEUED, 1)


def many_tenants(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'t' || n % 2000", QUEUED, rows)


def deep_queue_at_the_cap(claim_domain: ClaimDomain, rows: int) -> None:
    claim_domain.claimed("a", 10)
    fill(claim_domain, "'a'", QUEUED, rows)


def idle_scopes(claim_domain: ClaimDomain, rows: int) -> None:
    claim_domain.db.execute(
        "INSERT INTO tenantfair_partition (scope_key) SELECT 't' || n FROM generate_series(1, %s) AS n",
        [rows // 10],
    )
    for number in range(10):
        claim_domain.queued(f"t{rows // 10 - number}", 9)


def deep_queue(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'a'", QUEUED, rows)


def deep_debt(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'a'", READY, rows)
    fill(claim_domain, "'a'", QUEUED, 100)


def deep_expiry(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'t' || n % 10", EXPIRED | SPENT, rows // 2)
    fill(claim_domain, "'t' || n % 10", QUEUED, 1000)


def deep_poison(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'t' || n % 10", QUEUED | SPENT, rows // 2)


def live_claims_and_full_queues(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'t' || n % 50", LIVE, rows // 5)
    fill(claim_domain, "'t' || n % 50", QUEUED, rows)


def future_runs_of_a_higher_priority(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'a'", FUTURE | {"priority": "10"}, rows)
    fill(claim_domain, "'a'", QUEUED, 100)


def backlog_of_another_queue(claim_domain: ClaimDomain, rows: int) -> None:
    fill(claim_domain, "'a'", QUEUED | {"queue_name": "'bulk'"}, rows)
    claim_domain.queued("a", 100, wake=0, queue_name="mail")


def parked_tenants(claim_domain: ClaimDomain, rows: int) -> None:
    """A tenth as many tenants as rows: most have only future runs, the others are at their cap."""
    fill(claim_domain, "'dormant' || n", {"wake_at": "'2999-01-01'"}, rows // 10)
    fill(claim_domain, "'full' || n / 10", LIVE, rows // 10 - 1)
    fill(claim_domain, "'full' || 1 + n % 9", QUEUED, rows // 2)
    while claim_domain.claim(trace=False).call.disposition != "exhausted":
        pass
    # Otherwise the first claim after the parking pays once for the index entries of the deleted nudges.
    claim_domain.db.execute("VACUUM tenantfair_nudge")
    fill(claim_domain, "'t' || n % 10", QUEUED, 100)


def many_nudges(claim_domain: ClaimDomain, rows: int) -> None:
    """What single enqueues leave while no worker runs."""
    fill(claim_domain, "'t' || n % 10", QUEUED, 1000)
    claim_domain.db.execute(
        "INSERT INTO tenantfair_nudge (ring_position, scope_key)"
        " SELECT ring_position, scope_key FROM generate_series(1, %s), tenantfair_schedule",
        [rows * 2 // 10],
    )


NO_CAP = 2147483647
SHAPES = {
    "finished": Shape(finished_and_ten_due, outcomes=(1, 8, 10)),
    "future": Shape(future_and_one_due, outcomes=(1, 1, 1)),
    "many tenants": Shape(many_tenants, outcomes=(1, 8, 32)),
    "at the cap": Shape(deep_queue_at_the_cap, outcomes=(0, 0, 0)),
    "deep queue": Shape(deep_queue, cap=NO_CAP),
    "idle scopes": Shape(idle_scopes),
    "deep debt": Shape(deep_debt, per_tenant=PER_TENANT_WITH_RESTARTS),
    "live claims": Shape(live_claims_and_full_queues, outcomes=(0, 0, 0)),
    "deep expiry": Shape(deep_expiry, per_tenant=PER_TENANT_WITH_RESTARTS),
    "deep poison": Shape(deep_poison),
    "higher priority": Shape(future_runs_of_a_higher_priority, cap=100),
    "another queue": Shape(backlog_of_another_queue, cap=100, queues=["mail"]),
    "parked tenants": Shape(parked_tenants),
    "many nudges": Shape(many_nudges, per_tenant=PER_TENANT_WITH_NUDGES),
}


@contextmanager
def open_measured_domain() -> Iterator[ClaimDomain]:
    """Yield a domain without autovacuum, and without the dead rows of earlier tests."""

    def empty(found: ClaimDomain) -> None:
        found.db.execute("TRUNCATE tenantfair_run, tenantfair_schedule, tenantfair_partition")
        analyze(found)

    with without_autovacuum(), open_claim_domain() as found:
        empty(found)
        try:
            yield found
        finally:
            empty(found)


def analyze(claim_domain: ClaimDomain) -> None:
    for table in ALL_TABLES:
        claim_domain.db.execute(f"VACUUM ANALYZE tenantfair_{table}")


def assert_bounded_with_any_statistics(claim_domain: ClaimDomain, shape: Shape, rows: int) -> None:
    """In a session that planned on tiny tables, in a new one with their statistics, in one with true ones."""
    claim_domain.policy(cap=shape.cap)
    old_plans = claim_domain.session()
    _plan_on_tiny_tables(claim_domain, old_plans, shape)
    shape.fill(claim_domain, rows)
    _assert_bounded(old_plans, shape, "plans of tiny tables")
    _assert_bounded(claim_domain.session(), shape, "statistics of tiny tables")
    analyze(claim_domain)
    _assert_bounded(claim_domain.session(), shape, "true statistics")


def _plan_on_tiny_tables(claim_domain: ClaimDomain, caller: Session, shape: Shape) -> None:
    claim_domain.queued("a")
    analyze(claim_domain)
    for scope in ("a", "b", "c"):
        claim_domain.queued(scope, 2)
        claim_domain.ready(scope)
    claim_domain.queued("b", claim_attempts=MAX_ATTEMPTS)
    claim_domain.expired("c")
    for demand in (1, 50):
        with caller.transaction(force_rollback=True):
            caller.execute(claim_statement(demand, shape.queues))
    _pages_beside_the_claim(caller, shape)
    for table in ("run", "partition", "nudge", "alarm", "roster"):
        claim_domain.db.execute(f"DELETE FROM tenantfair_{table}")


def _assert_bounded(caller: Session, shape: Shape, session: str) -> None:
    for demand, outcomes in zip((1, 8, 50), shape.outcomes, strict=True):
        statement = claim_statement(demand, shape.queues)
        with caller.transaction(force_rollback=True):
            call = caller.execute(statement).fetchall()[-1]
        assert call.outcome_count == outcomes
        allowed = PER_CALL + shape.per_tenant * call.inspections + PER_OUTCOME * outcomes
        assert measured(caller, statement) <= allowed, f"{session}, demand {demand}"
    for name, (touched, allowed) in _pages_beside_the_claim(caller, shape).items():
        assert touched <= allowed, f"{session}, {name}"


def _pages_beside_the_claim(caller: Session, shape: Shape) -> dict[str, tuple[int, int]]:
    """Return the pages that each of the other statements touches, and how many it may."""
    idle = sql.SQL("SELECT tenantfair_next_claim_at({}, {}::text[])").format(NOW, shape.queues)
    sweep = sql.SQL("SELECT tenantfair_find_lost({}, 0, {})").format(NOW, MOST_JUDGED)
    (position,) = caller.execute("SELECT max(ring_position) FROM tenantfair_nudge").fetchone()
    park = sql.SQL(
        "SELECT tenantfair_park(ARRAY[{}::bigint], policy, {}, {})"
        " FROM tenantfair_policy AS policy WHERE id = 1"
    ).format(position, NOW, at(-60))
    as_in_a_claim = (
        "SELECT set_config(split_part(setting, '=', 1), split_part(setting, '=', 2), true)"
        " FROM pg_proc, unnest(proconfig) AS setting WHERE oid = 'tenantfair_claim_queues'::regproc"
    )
    enqueue = "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('a', 't', now())"
    judged = PER_CALL + MOST_JUDGED * min(shape.per_tenant, PER_TENANT_WITH_RESTARTS)
    return {
        "idle check": (measured(caller, idle), judged),
        "sweep": (measured(caller, sweep), judged),
        "park": (measured(caller, park, as_in_a_claim), shape.per_tenant),
        "fold": (measured(caller, sql.SQL("SELECT tenantfair_fold()"), enqueue), PER_FOLD),
    }


def claim_statement(demand: int, queues: list[str] | None = None) -> sql.Composed:
    return sql.SQL("SELECT * FROM tenantfair_claim_queues({}, {}, {}, 5, NULL, false, {}::text[], 0)").format(
        NOW, at(-60), demand, queues
    )


def measured(caller: Session, statement: sql.Composable, first: str = "SELECT") -> int:
    """Return the pages that a statement touches after `first`, both rolled back. It may scan no table.

    The second of two executions counts, because making plans reads the catalogs.
    """
    for _ in range(2):
        with caller.transaction(force_rollback=True):
            caller.execute(first)
            before = sequential_scans(caller)
            touched = pages(caller, statement)
            assert sequential_scans(caller) == before
    return touched


def pages(caller: Session, statement: sql.Composable) -> int:
    """The pages one statement touches."""
    plan = caller.execute(sql.SQL("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {}").format(statement)).fetchone()[
        0
    ]
    node = (json.loads(plan) if isinstance(plan, str) else plan)[0]["Plan"]
    return int(node["Shared Hit Blocks"] + node["Shared Read Blocks"])


def sequential_scans(caller: Session) -> dict[str, int]:
    found = caller.execute(
        "SELECT relname, seq_scan FROM pg_stat_xact_user_tables WHERE relname LIKE 'tenantfair%'"
    )
    return dict(found.fetchall())
