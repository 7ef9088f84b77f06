"""Tenants that can be granted nothing are off the walk until a write or their time wakes them."""

import pytest

from tenantfair import claim, metrics
from tests.support.claims import LEASE, at
from tests.support.metrics import reset_metrics


def park(domain):
    while domain.claim(8).call.disposition != "exhausted":
        pass
    assert domain.awake() == set()


def at_cap(domain, scope="a"):
    """Return the claimed run of a parked tenant with a cap of one and a queued run."""
    domain.policy(cap=1)
    (run,) = domain.claimed(scope)
    domain.queued(scope)
    park(domain)
    return run


@pytest.mark.parametrize("runs", [1, 5], ids=["queue empty", "cap reached"])
def test_the_grant_that_leaves_nothing_parks_the_tenant(domain, runs):
    domain.policy(cap=1)
    domain.queued("a", runs)
    assert domain.claim().scopes == ["a"]
    assert domain.awake() == set()


def test_parked_tenants_are_not_inspected(domain):
    domain.policy(cap=1)
    for number in range(100):
        domain.queued(f"t{number}", 2)
    park(domain)
    domain.queued("last")
    assert domain.claim().visited == ["last"]


def test_tenants_with_only_future_runs_never_join_the_walk(domain):
    domain.db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)"
        " SELECT 't' || n, 't', now() + interval '1 day' FROM generate_series(1, 200) AS n"
    )
    domain.queued("last")
    assert domain.awake() == {"last"}
    (tomorrow,) = domain.db.execute("SELECT now() + interval '25 hours'").fetchone()
    domain.finish(*domain.ids(domain.claim().outcomes))
    assert len(domain.claim(8, now=tomorrow).outcomes) == 8


WRITES = {
    "finish": lambda domain, run: domain.finish(run),
    "delete": lambda domain, run: domain.db.execute("DELETE FROM tenantfair_run WHERE id = %s", [run]),
    "release": lambda domain, run: domain.release(run),
    "retry later": lambda domain, run: domain.park(run),
    "lease set back": lambda domain, run: domain.change(run, claimed_at=at(-LEASE - 1)),
    "override": lambda domain, run: domain.override("a", 2),
    "default cap": lambda domain, run: domain.policy(cap=2),
}


@pytest.mark.parametrize("write", WRITES)
def test_a_write_that_makes_room_wakes_the_tenant(domain, write):
    WRITES[write](domain, at_cap(domain))
    assert domain.claim().scopes == ["a"]


def test_a_finish_and_an_enqueue_that_add_up_to_zero_wake_the_tenant(domain):
    run = at_cap(domain)
    with domain.db.transaction():
        domain.finish(run)
        domain.queued("a")
    assert domain.claim().scopes == ["a"]


def test_a_new_tenants_future_run_that_is_made_due_in_the_same_transaction_starts(domain):
    with domain.db.transaction():
        (run,) = domain.queued("a", wake=10**9)
        domain.change(run, wake_at=at(-1))
    assert domain.claim().scopes == ["a"]


def test_time_wakes_a_tenant_for_a_scheduled_run_and_the_call_says_when(domain):
    domain.queued("a", wake=30)
    assert domain.claim().call.eligible_at == at(30)
    assert domain.claim(now=at(29.999999)).scopes == []
    assert domain.claim(now=at(30)).scopes == ["a"]


def test_the_callers_cutoff_wakes_a_tenant_for_an_expired_claim(domain):
    at_cap(domain)
    assert domain.claim(cutoff=at(-10)).classes == []
    assert domain.claim(cutoff=at(-9)).classes == ["expired"]


def test_an_alarm_that_a_heartbeat_outdated_costs_no_inspection(domain):
    domain.change(at_cap(domain), claimed_at=at(50))
    assert domain.claim(now=at(60)).visited == []
    assert domain.claim(now=at(111)).classes == ["expired"]


def test_an_enqueue_and_a_finish_commit_beside_an_open_claim_and_are_not_lost(domain):
    run = at_cap(domain)
    domain.override("a", 1)
    caller = domain.holding("SELECT")
    assert domain.claim(by=caller).dispositions == ["cap_debt_denial"]
    domain.db.execute("SET lock_timeout = '10s'")
    domain.queued("a")
    domain.finish(run)
    caller.commit()
    assert domain.claim().scopes == ["a"]


def test_an_enqueue_that_takes_its_tenant_for_capped_while_a_claim_parks_it_as_free_is_not_lost(domain):
    domain.policy(cap=1)
    domain.claimed("a")
    park(domain)
    domain.override("a", 2)
    caller = domain.holding("SELECT")
    assert domain.claim(by=caller).dispositions == ["empty_page"]
    domain.db.execute("SET lock_timeout = '10s'")
    domain.queued("a")
    caller.commit()
    assert domain.awake() == set()
    assert domain.claim().scopes == ["a"]


def test_a_write_between_the_visit_and_its_parking_is_allowed_for(domain):
    run = at_cap(domain)
    domain.override("a", 1)
    found = domain.while_stopped(lambda: domain.finish(run), "park")
    assert found.scopes + domain.claim().scopes == ["a"]


def nudges(domain):
    return domain.db.execute("SELECT count(*) FROM tenantfair_nudge").fetchone()[0]


@pytest.mark.parametrize(("demand", "calls"), [(1, 100), (64, 4), (256, 2)])
def test_nudges_do_not_pile_up_on_a_tenant_that_is_never_parked(domain, demand, calls):
    domain.policy(cap=1000)
    domain.queued("a", demand * calls + 1)
    for _ in range(calls):
        runs = domain.ids(domain.claim(demand).outcomes)
        assert nudges(domain) < 64
        for run in runs:
            domain.finish(run)


def test_nudges_do_not_pile_up_on_a_borrower_that_gets_no_loan(domain):
    domain.options(share="slots")
    domain.claimed("a")
    for _ in range(70):
        domain.queued("a")
    assert domain.claim(reserve=1).scopes == []
    assert nudges(domain) == 1


@pytest.mark.django_db(transaction=True)
def test_the_sweep_wakes_a_tenant_after_a_write_past_the_triggers_and_counts_it(domain):
    domain.policy(cap=1)
    for scope in "abc":
        domain.queued(scope, 2)
    assert len(claim.claim_due(8).leases) == 3
    assert claim.sweep() == (0, 0)
    domain.db.execute("SET session_replication_role = replica")
    domain.override("c", 2)
    domain.db.execute("RESET session_replication_role")
    assert not claim.due_work_exists()
    reset_metrics()

    assert claim.sweep(limit=2) == (domain.position("b"), 0)
    assert claim.sweep(domain.position("b"), limit=2) == (0, 1)

    assert "tenantfair_lost_wakeups_total 1" in metrics.render()
    assert [lease.tenant_id for lease in claim.claim_due(8).leases] == ["c"]


@pytest.mark.django_db(transaction=True)
def test_legacy_claims_drop_the_nudges_and_the_switch_of_the_mode_restores_them(domain):
    domain.pristine()
    domain.queued("a", 2)
    assert len(claim.claim_due(1, engine=claim.Legacy()).leases) == 1
    assert domain.awake() == set()
    domain.policy()
    assert domain.claim().scopes == ["a"]


def test_the_tables_can_be_published(domain):
    domain.db.execute("SET client_min_messages = error")
    domain.db.execute("CREATE PUBLICATION tests_all FOR ALL TABLES")
    try:
        domain.finish(at_cap(domain))
        assert domain.claim(queues=["default"]).scopes == ["a"]
    finally:
        domain.db.execute("DROP PUBLICATION tests_all")
