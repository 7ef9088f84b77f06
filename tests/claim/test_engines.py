"""What both engines promise to a caller of `claim_due()`, and that they never admit together."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from django.db import connection, transaction

from tenantfair.claim import Engine, claim_due
from tenantfair.claim.engines import Legacy, TenantFair, get_engine
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.sql import load
from tests.support.claims import LEASE, MAX_ATTEMPTS, NOW, ClaimDomain, at, open_claim_domain

pytestmark = pytest.mark.django_db(transaction=True)

POISONED = {"claim_attempts": MAX_ATTEMPTS}


@pytest.fixture
def flushed_domain(transactional_db: None) -> Iterator[ClaimDomain]:
    with open_claim_domain() as found:
        yield found


@pytest.fixture(params=[TenantFair, Legacy], ids=["tenant_fair", "legacy"])
def engine(request: pytest.FixtureRequest, flushed_domain: ClaimDomain) -> Engine:
    if request.param is Legacy:
        flushed_domain.pristine()
    return request.param()


def claim(engine: Engine, demand: int = 10, **options: object) -> list[object]:
    batch = claim_due(demand, engine=engine, now=NOW, **options)
    return [*batch.leases, *batch.poisoned]


def ids(flushed_domain: ClaimDomain, outcomes: list[object]) -> list[int]:
    return flushed_domain.ids(outcomes)


# The contract of an engine


def test_lease_is_what_the_row_says(flushed_domain: ClaimDomain, engine: Engine) -> None:
    run = flushed_domain.queued("a")[0]
    (lease,) = claim(engine)
    row = flushed_domain.run(run)
    assert (lease.run_id, lease.claim_token, lease.claimed_at, lease.attempt) == (
        row.run_id,
        row.claim_token,
        NOW,
        1,
    )
    assert (lease.tenant_id, lease.task_path, lease.args, lease.kwargs) == ("a", "tests.task", [], {})
    assert (lease.work_class, lease.eligible_at, lease.started_at) == ("queued_ready", at(-100), NOW)
    assert (row.wake_at, row.claim_attempts, row.started_at, row.last_attempted_at) == (None, 1, NOW, NOW)
    assert len(row.worker_ids) == 1


def test_due_and_expired_are_claimed_and_nothing_else(flushed_domain: ClaimDomain, engine: Engine) -> None:
    wanted = [
        *flushed_domain.queued("a", wake=0),
        *flushed_domain.ready("a"),
        *flushed_domain.expired("a", since=-LEASE - 0.000001),
    ]
    flushed_domain.queued("a", wake=0.000001)
    flushed_domain.claimed("a", since=-LEASE)
    flushed_domain.waiting("a")
    flushed_domain.poisoned("a")
    flushed_domain.finish(*flushed_domain.queued("a"))
    assert sorted(ids(flushed_domain, claim(engine))) == wanted
    assert claim(engine) == []


def test_oldest_of_one_tenant_come_first_and_demand_is_not_passed(
    flushed_domain: ClaimDomain, engine: Engine
) -> None:
    rows = [flushed_domain.queued("a", wake=wake)[0] for wake in (-10, -30, -20, -40)]
    assert ids(flushed_domain, claim(engine, 3)) == [rows[3], rows[1], rows[2]]


def test_run_that_used_up_its_starts_is_poisoned(flushed_domain: ClaimDomain, engine: Engine) -> None:
    rows = [
        *flushed_domain.queued("a", **POISONED),
        *flushed_domain.ready("a", **POISONED),
        *flushed_domain.expired("a", **POISONED),
    ]
    batch = claim_due(9, engine=engine, now=NOW)
    assert (batch.leases, sorted(flushed_domain.ids(batch.poisoned))) == ([], rows)
    for run in map(flushed_domain.run, rows):
        assert (run.poisoned_at, run.poison_reason) == (NOW, "max_claim_attempts_exceeded")
        assert (run.claim_token, run.wake_at, run.tenant_admitted_at, run.claimed_by) == (
            None,
            None,
            None,
            None,
        )
        assert run.claim_attempts == MAX_ATTEMPTS
    assert {each.work_class for each in batch.poisoned} == {"queued_ready", "admitted_ready", "expired"}


def test_run_is_started_max_attempts_times_in_all(flushed_domain: ClaimDomain, engine: Engine) -> None:
    run = flushed_domain.queued("a")[0]
    starts = 0
    while claim_due(1, engine=engine, now=NOW).leases:
        starts += 1
        flushed_domain.release(run)
    assert starts == MAX_ATTEMPTS
    assert flushed_domain.run(run).poisoned_at == NOW


def test_steal_replaces_the_token(flushed_domain: ClaimDomain, engine: Engine) -> None:
    run = flushed_domain.expired("a")[0]
    token = flushed_domain.run(run).claim_token
    (lease,) = claim(engine)
    assert lease.claim_token not in (None, token)
    assert (lease.attempt, lease.work_class, lease.eligible_at) == (2, "expired", at(-LEASE - 100))


@pytest.mark.parametrize("preference", [None, "ready", "expired"])
def test_preference_is_advice(flushed_domain: ClaimDomain, engine: Engine, preference: str | None) -> None:
    flushed_domain.queued("a")
    assert len(claim(engine, 1, preference=preference)) == 1


def test_locked_run_is_skipped(flushed_domain: ClaimDomain, engine: Engine) -> None:
    locked = flushed_domain.queued("a")[0]
    free = flushed_domain.queued("b")[0]
    flushed_domain.locking_runs(locked)
    assert ids(flushed_domain, claim(engine)) == [free]


def test_row_that_points_at_the_run_locks_nobody_out(flushed_domain: ClaimDomain, engine: Engine) -> None:
    run = flushed_domain.queued("a")[0]
    flushed_domain.locking_runs(run, strength="KEY SHARE")
    assert ids(flushed_domain, claim(engine)) == [run]


def test_database_clock_decides_unless_told_otherwise(flushed_domain: ClaimDomain, engine: Engine) -> None:
    flushed_domain.db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('a', 't', now() - interval '1 s')"
    )
    flushed_domain.db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('a', 't', now() + interval '1 h')"
    )
    assert len(claim_due(5, engine=engine).leases) == 1


def test_lease_and_attempts_are_the_domains(flushed_domain: ClaimDomain, engine: Engine) -> None:
    flushed_domain.db.execute("UPDATE tenantfair_policy SET lease_seconds = 600, max_attempts = 2")
    flushed_domain.claimed("a", since=-600)
    stolen = flushed_domain.claimed("a", since=-601)[0]
    poison = flushed_domain.queued("a", claim_attempts=2)[0]
    batch = claim_due(9, engine=engine, now=NOW)
    assert (flushed_domain.ids(batch.leases), flushed_domain.ids(batch.poisoned)) == ([stolen], [poison])


def test_empty_domain_is_an_empty_batch(flushed_domain: ClaimDomain, engine: Engine) -> None:
    batch = claim_due(3, engine=engine)
    assert (batch.leases, batch.poisoned, batch.call.demand, batch.call.outcomes) == ([], [], 3, 0)


def test_claim_inside_a_transaction_is_refused(flushed_domain: ClaimDomain, engine: Engine) -> None:
    run = flushed_domain.queued("a")[0]
    with transaction.atomic(), pytest.raises(ClaimUnavailable, match="open_transaction"):
        claim_due(1, engine=engine, now=NOW)
    with transaction.atomic():
        batch = claim_due(1, engine=engine, now=NOW, allow_in_transaction=True)
    assert flushed_domain.ids(batch.leases) == [run]


def test_claim_with_autocommit_off_is_refused(flushed_domain: ClaimDomain, engine: Engine) -> None:
    flushed_domain.queued("a")
    transaction.set_autocommit(False)
    try:
        with pytest.raises(ClaimUnavailable, match="open_transaction"):
            claim_due(1, engine=engine, now=NOW)
    finally:
        transaction.rollback()
        transaction.set_autocommit(True)


@pytest.mark.parametrize("isolation", ["REPEATABLE READ", "SERIALIZABLE"])
def test_other_isolation_levels_are_refused(
    flushed_domain: ClaimDomain, engine: Engine, isolation: str
) -> None:
    flushed_domain.queued("a")
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute(f"SET TRANSACTION ISOLATION LEVEL {isolation}")
        with pytest.raises(ClaimUnavailable, match="unsupported_isolation"):
            claim_due(1, engine=engine, now=NOW, allow_in_transaction=True)


def test_read_only_transaction_is_refused(flushed_domain: ClaimDomain, engine: Engine) -> None:
    flushed_domain.queued("a")
    connection.ensure_connection()
    with transaction.atomic():
        with connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION READ ONLY")
        with pytest.raises(ClaimUnavailable, match="read_only_transaction"), transaction.atomic():
            claim_due(1, engine=engine, now=NOW, allow_in_transaction=True)


def test_locked_policy_is_contention(flushed_domain: ClaimDomain, engine: Engine) -> None:
    flushed_domain.queued("a")
    before = flushed_domain.everything()
    holder = flushed_domain.locking_policy()
    with pytest.raises(ClaimUnavailable) as refusal:
        claim_due(1, engine=engine)
    assert (refusal.value.reason, refusal.value.phase) == ("lock_contention", "policy_cursor")
    holder.rollback()
    assert flushed_domain.everything() == before


def test_missing_policy_row_is_malformed(flushed_domain: ClaimDomain, engine: Engine) -> None:
    flushed_domain.db.execute("DELETE FROM tenantfair_policy")
    with pytest.raises(ClaimUnavailable, match="malformed_policy"):
        claim_due(1, engine=engine)


# The interlock


def test_legacy_is_inactive_in_a_tenant_fair_domain(flushed_domain: ClaimDomain) -> None:
    flushed_domain.queued("a")
    before = flushed_domain.everything()
    with pytest.raises(ClaimUnavailable, match="inactive_engine"):
        claim_due(1, engine=Legacy())
    assert flushed_domain.everything() == before


def test_legacy_does_not_wait_for_a_tenant_fair_call(flushed_domain: ClaimDomain) -> None:
    flushed_domain.queued("a", 2)
    caller = flushed_domain.session()
    caller.execute("BEGIN")
    assert flushed_domain.claim(by=caller).outcomes
    with pytest.raises(ClaimUnavailable, match="lock_contention"):
        claim_due(1, engine=Legacy())
    caller.execute("COMMIT")


def test_tenant_fair_waits_for_nobody_but_its_mode(flushed_domain: ClaimDomain) -> None:
    flushed_domain.queued("a")
    flushed_domain.db.execute("UPDATE tenantfair_policy SET admission_mode = 'legacy'")
    with pytest.raises(ClaimUnavailable, match="inactive_engine"):
        claim_due(1, engine=TenantFair())
    flushed_domain.pristine()
    with pytest.raises(ClaimUnavailable, match="not_initialized"):
        claim_due(1, engine=TenantFair())


def test_open_legacy_claim_keeps_the_other_engine_out(flushed_domain: ClaimDomain) -> None:
    flushed_domain.pristine()
    flushed_domain.queued("a", 2)
    with transaction.atomic():
        assert claim_due(1, engine=Legacy(), now=NOW, allow_in_transaction=True).leases
        assert flushed_domain.claim().error.error_reason == "lock_contention"


def test_a_legacy_claim_overtakes_only_the_runs_that_another_has_locked(flushed_domain: ClaimDomain) -> None:
    flushed_domain.pristine()
    runs = flushed_domain.queued("a", 5)
    slow = flushed_domain.session()

    with slow.transaction():
        held = slow.execute(
            load("legacy_claim"), {"now": NOW, "demand": 2, "unflushed": False, "renewed_before": None}
        ).fetchall()
        overtaking = claim(Legacy(), 2)

    assert sorted(ids(flushed_domain, held)) == runs[:2]
    assert ids(flushed_domain, overtaking) == runs[2:4]


def test_legacy_keeps_a_marker_and_never_sets_one(flushed_domain: ClaimDomain) -> None:
    flushed_domain.pristine()
    marked = [flushed_domain.ready("a")[0], flushed_domain.expired("a")[0]]
    unmarked = flushed_domain.queued("a")[0]
    poison = flushed_domain.ready("a", **POISONED)[0]
    assert len(claim(Legacy())) == 4
    assert {flushed_domain.run(run).tenant_admitted_at for run in marked} == {at(-5000)}
    assert flushed_domain.run(unmarked).tenant_admitted_at is None
    assert flushed_domain.run(poison).tenant_admitted_at is None


def test_legacy_is_tenant_blind(flushed_domain: ClaimDomain) -> None:
    flushed_domain.pristine()
    hot = flushed_domain.queued("hot", 30, wake=-200)
    light = flushed_domain.queued("light")[0]
    assert ids(flushed_domain, claim(Legacy(), 31)) == [*hot, light]


def test_engine_comes_from_the_settings() -> None:
    assert get_engine().name == "tenant_fair"
