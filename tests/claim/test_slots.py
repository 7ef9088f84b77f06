"""Where slots are shared, tenants below their share come first and the rest is lent."""

from collections import Counter

import pytest
from psycopg.types.json import Jsonb

from tests.claim.plans import LIVE, QUEUED, fill
from tests.support.claims import at


@pytest.fixture(autouse=True)
def slots(domain):
    domain.policy(cap=1000)
    domain.options(share="slots")


def test_a_lone_tenant_borrows_everything_up_to_its_cap(domain):
    domain.queued("a", 30)
    assert len(domain.claim(16).outcomes) == 16
    domain.override("a", 20)
    assert len(domain.claim(16).outcomes) == 4


def test_threads_go_to_the_fewest_running_per_weight(domain):
    domain.claimed("a", 6)
    domain.options("c", weight=2)
    for name in "abc":
        domain.queued(name, 30)
    assert Counter(domain.claim(12).scopes) == {"b": 4, "c": 8}


def test_nothing_is_lent_while_a_tenant_below_its_share_waits_beyond_the_scan_budget(domain):
    domain.claimed("long")
    domain.queued("long", 100)
    for number in range(50):
        domain.queued(f"t{number}")
    assert "long" not in domain.claim(100).scopes
    assert Counter(domain.claim(20).scopes)["long"] == 2


def test_equal_borrowers_take_the_odd_thread_in_turn(domain):
    for name in "abc":
        domain.claimed(name)
        domain.queued(name, 5)
    served = []
    for second in range(6):
        found = domain.claim(now=at(second))
        served += found.scopes
        domain.finish(*domain.ids(found.outcomes))
    assert served == list("abcabc")


@pytest.mark.parametrize(("tenants", "demand"), [(3, 2), (9, 5), (5, 4)])
def test_equal_borrowers_get_equal_loans_when_a_call_lends_to_several(domain, tenants, demand):
    names = [f"t{number}" for number in range(tenants)]
    for name in names:
        domain.claimed(name)
        domain.queued(name, tenants + 1)
    served = []
    for second in range(tenants):
        found = domain.claim(demand, now=at(second))
        served += found.scopes
        domain.finish(*domain.ids(found.outcomes))
    assert Counter(served) == dict.fromkeys(names, demand)


def test_the_reserve_is_kept_from_borrowers_and_given_to_a_newcomer(domain):
    domain.queued("long", 30)
    assert len(domain.claim(16, reserve=2).outcomes) == 14
    assert domain.claim(5, reserve=2).scopes == ["long"] * 3
    assert domain.claim(2, reserve=2).scopes == []
    domain.queued("new", 5)
    assert domain.claim(2, reserve=2).scopes == ["new"]


def test_a_groups_live_claims_count_together(domain):
    domain.group("parent", "x", "y")
    for name in ("x", "y", "a"):
        domain.queued(name, 10)
    assert Counter(domain.claim(8).scopes) == {"a": 4, "x": 2, "y": 2}


def calls_of_a_claim(domain, demand, reserve):
    """Count the calls of each function, in a claim that is rolled back."""
    session = domain.session()
    with session.transaction(force_rollback=True):
        session.execute("SET LOCAL track_functions = 'all'")
        claim = "SELECT tenantfair_claim_queues(%s, %s, %s, 5, NULL, false, NULL, %s)"
        session.execute(claim, [at(0), at(-60), demand, reserve])
        return Counter(
            dict(session.execute("SELECT funcname, calls FROM pg_stat_xact_user_functions").fetchall())
        )


def make_busy(domain, tenants):
    fill(domain, f"'t' || n % {tenants}", LIVE, tenants)
    fill(domain, f"'t' || n % {tenants}", QUEUED, 20 * tenants)


def test_a_claim_calls_no_function_for_each_borrower(domain):
    make_busy(domain, 3)
    among_few = calls_of_a_claim(domain, 11, reserve=10)
    make_busy(domain, 30)
    assert among_few["tenantfair_rank_loans"] == 1
    assert calls_of_a_claim(domain, 11, reserve=10) == among_few


def test_a_claim_makes_no_plan_that_must_be_empty(domain):
    make_busy(domain, 3)
    domain.queued("quiet")
    calls = calls_of_a_claim(domain, 11, reserve=10)
    assert (calls["tenantfair_next_turns"], calls["tenantfair_rank_loans"]) == (1, 0)


@pytest.mark.parametrize("queues", [[], ["unused"], ["default"], ["default", "mail"]])
def test_a_claim_that_only_lends_plans_turns_once_in_each_set(domain, queues):
    domain.options(queue_limits=Jsonb({queue: {"turns": True} for queue in queues}))
    make_busy(domain, 3)
    calls = calls_of_a_claim(domain, 11, reserve=10)
    assert calls["tenantfair_next_turns"] == 1 + len(queues)
    assert (calls["tenantfair_untidy_positions"], calls["tenantfair_unvisited"]) == (0, 0)
    assert calls["tenantfair_lease_picks"] == 1


@pytest.mark.parametrize("turns", [0, 1])
@pytest.mark.parametrize("limits", [{}, {"unused": {"turns": True}}, {"mail": {"cap": 1000}}])
def test_a_claim_counts_each_borrower_once(domain, limits, turns):
    def counts_of_a_claim():
        scans = "SELECT pg_stat_get_xact_numscans('tenantfair_run_claimed'::regclass)"
        with domain.db.transaction(force_rollback=True):
            (before,) = domain.db.execute(scans).fetchone()
            assert len(domain.claim(11 + turns, reserve=10).leases) == 1 + turns
            return domain.db.execute(scans).fetchone()[0] - before

    def counts_among(tenants):
        make_busy(domain, tenants)
        fill(domain, f"'t' || n % {tenants}", QUEUED | {"queue_name": "'mail'"}, 5 * tenants)
        # Parking counts too, so a first claim does that for the new runs.
        domain.claim(11, reserve=10)
        domain.queued(f"quiet{tenants}", turns)
        # A commit between two walks, as of autovacuum, makes the claim count again.
        counts = min(counts_of_a_claim() for _ in range(3))
        domain.claim(1, reserve=1)
        return counts

    domain.options(queue_limits=Jsonb(limits))
    few = counts_among(3)
    assert counts_among(33) - few == 30


def test_a_borrowers_nudges_are_tidied_although_it_gets_no_visit(domain):
    make_busy(domain, 1)
    session = domain.session()
    session.execute(
        "INSERT INTO tenantfair_nudge (ring_position, scope_key)"
        " SELECT ring_position, scope_key FROM tenantfair_schedule, generate_series(1, 64)"
    )

    session.execute("SELECT tenantfair_claim_queues(%s, %s, 1, 5, NULL, false, NULL, 1)", [at(0), at(-60)])

    assert session.execute("SELECT count(*) FROM tenantfair_nudge").fetchone() == (1,)
