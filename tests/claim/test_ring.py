"""The walk: which positions a call inspects, in which order, and where it leaves the cursor."""

from __future__ import annotations

from itertools import pairwise

import pytest

from tests.support.claims import NOW, ClaimDomain, at

pytestmark = pytest.mark.django_db


def scopes(number: int) -> list[str]:
    return [f"t{place:02}" for place in range(number)]


def test_empty_ring_inspects_nothing_and_keeps_the_cursor(domain: ClaimDomain) -> None:
    domain.override("a", 5)
    domain.policy(cursor=42, laps=3)
    found = domain.claim(5, trace=True)
    assert [row.row_kind for row in found.rows] == ["call"]
    call = found.call
    assert (call.inspections, call.outcome_count, found.denials) == (0, 0, {})
    assert (call.laps_before, call.cursor_before) == (call.laps_after, call.cursor_after) == (3, 42)
    assert domain.cursor() == (3, 42)


def test_call_without_a_grant_inspects_a_whole_budget_of_distinct_scopes(domain: ClaimDomain) -> None:
    names = scopes(40)
    for name in names:
        domain.waiting(name)
    domain.policy(cursor=domain.position(names[-2]))
    found = domain.claim(3)
    assert found.visited == [names[-1], *names[:31]]
    assert (found.call.laps_after, found.call.cursor_after) == (1, domain.position(names[30]))


def test_finished_scope_leaves_the_walk_and_keeps_its_position(domain: ClaimDomain) -> None:
    run, position = domain.queued("a")[0], domain.position("a")
    domain.finish(run)
    assert domain.claim().outcomes == []
    assert domain.claim().visited == []
    domain.queued("a")
    assert domain.position("a") == position
    assert domain.claim().visited == ["a"]


@pytest.mark.parametrize("size", [1, 3])
def test_call_ends_after_one_round_of_a_short_ring_without_a_grant(domain: ClaimDomain, size: int) -> None:
    """The tenants cannot be parked, because their runs are only locked."""
    names = scopes(size)
    domain.locking_runs(*(domain.queued(name)[0] for name in names))
    found = domain.claim(8)
    assert (found.visited, found.call.disposition) == (names, "exhausted")
    assert [row.ring_position for row in found.inspections] == [domain.position(name) for name in names]
    assert domain.cursor() == (0, domain.position(names[-1]))
    assert domain.claim(8).visited == names


@pytest.mark.parametrize("budget", [32, 100, 1000])
def test_budget_is_the_policys(domain: ClaimDomain, budget: int) -> None:
    domain.policy(budget=budget)
    domain.db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, status)"
        " SELECT 't' || n, 't', 'waiting' FROM generate_series(1, %s) AS n",
        [2 * budget + 1],
    )
    call = domain.claim(2, trace=False).call
    assert (call.inspections, call.disposition) == (budget, "budget")
    assert len(domain.claim(2).inspections) == budget


def test_inspections_follow_each_other_from_the_stored_cursor(domain: ClaimDomain) -> None:
    for name in scopes(6):
        domain.queued(name, 2 if name == "t04" else 10)
    start = domain.position("t02")
    domain.policy(cursor=start)
    found = domain.claim(30)
    assert found.inspections[0].cursor_before == start
    for before, after in pairwise(found.inspections):
        assert before.cursor_after == after.cursor_before
    assert all(row.cursor_after == row.ring_position for row in found.inspections)
    assert len(found.inspections) > 6
    assert [row.visit_ordinal for row in found.inspections] == list(range(1, found.call.inspections + 1))
    assert domain.cursor()[1] == found.inspections[-1].cursor_after


@pytest.mark.parametrize(("demand", "laps"), [(1, 0), (2, 0), (4, 0), (5, 0), (8, 1)])
def test_filled_demand_stops_the_walk_at_once(domain: ClaimDomain, demand: int, laps: int) -> None:
    names = scopes(5)
    for name in names:
        domain.queued(name, 9)
    found = domain.claim(demand)
    assert len(found.outcomes) == demand
    assert found.visited == (names * 2)[:demand]
    assert domain.cursor() == (laps, domain.position(found.visited[-1]))


def test_cursor_stops_at_the_last_visit_however_many_were_planned(domain: ClaimDomain) -> None:
    names = scopes(14)
    for name in names[:4]:
        domain.waiting(name)
    for name in names[4:]:
        domain.queued(name, 9)
    found = domain.claim(2)
    assert (found.visited, found.scopes) == (names[:6], names[4:6])
    assert domain.cursor() == (0, domain.position(names[5]))


@pytest.mark.parametrize("ahead", [1, 2])
def test_walk_wraps_after_the_last_position(domain: ClaimDomain, ahead: int) -> None:
    names = scopes(5)
    for name in names:
        domain.waiting(name)
    domain.queued(names[0])
    domain.policy(cursor=domain.position(names[-1 - ahead]))
    found = domain.claim(1)
    assert (found.visited, found.scopes) == ([*names[-ahead:], names[0]], [names[0]])
    assert domain.cursor() == (1, domain.position(names[0]))


def test_work_that_arrives_behind_the_walk_waits_for_the_next_lap(domain: ClaimDomain) -> None:
    for name in ("a", "b"):
        domain.waiting(name)
    domain.queued("c", 5)
    domain.policy(cursor=domain.position("a"))
    found = domain.while_stopped(lambda: domain.queued("b", 5), "lease")
    assert (found.visited, found.dispositions) == (["b", "c"], ["empty_page", "grant"])
    assert domain.claim(1).visited == ["a", "b"]


def test_any_cursor_is_a_place_to_go_on_from(domain: ClaimDomain) -> None:
    """Beyond every position, at a deleted one, and between sparse ones."""
    for name in scopes(5):
        domain.queued(name, 9)
    for gone in ("t01", "t03"):
        domain.db.execute("DELETE FROM tenantfair_run WHERE scope_key = %s", [gone])
    deleted = domain.position("t01")
    domain.db.execute("DELETE FROM tenantfair_partition WHERE scope_key = 't01'")
    domain.policy(cursor=deleted)
    assert domain.claim(2).scopes == ["t02", "t04"]
    domain.policy(cursor=10**12, laps=6)
    assert domain.claim(2).scopes == ["t00", "t02"]
    assert domain.cursor()[0] == 7


def test_scope_that_joins_under_a_plan_waits_for_the_next(domain: ClaimDomain) -> None:
    domain.queued("a", 5)
    found = domain.while_stopped(lambda: domain.queued("b", 5), "pick", 2)
    assert found.visited == ["a"]
    assert domain.claim(1).visited == ["b"]


@pytest.mark.parametrize(
    ("joining", "visited"),
    [("b", ["a", "b"]), ("d", ["a", "c", "d"])],
    ids=["at its place", "at a new place"],
)
def test_scope_that_joins_ahead_under_a_plan_is_visited_when_the_call_plans_again(
    domain: ClaimDomain, joining: str, visited: list[str]
) -> None:
    """The first plan is for `a`, where a lock then leaves the demand open."""
    for name in ("a", "b"):
        domain.override(name, None)
    (head,) = domain.queued("a")
    domain.waiting("c")

    def meanwhile() -> None:
        domain.locking_runs(head)
        domain.queued(joining)

    found = domain.while_stopped(meanwhile, "pick")
    assert found.visited == visited
    assert (found.dispositions[0], found.dispositions[-1]) == ("lock_miss", "grant")
    assert found.call.laps_after == 0


def test_calls_of_one_transaction_continue_each_other_and_roll_back_together(domain: ClaimDomain) -> None:
    for name in scopes(3):
        domain.queued(name, 5)
    before = domain.everything()
    caller = domain.session()
    caller.execute("BEGIN")
    assert domain.claim(2, by=caller).visited == ["t00", "t01"]
    assert domain.claim(2, by=caller).visited == ["t02", "t00"]
    assert domain.claim(1, by=caller).visited == ["t01"]
    caller.execute("ROLLBACK")
    assert domain.everything() == before


def test_claim_sees_what_its_own_transaction_enqueued_and_finished(domain: ClaimDomain) -> None:
    old = domain.queued("a")[0]
    caller = domain.session()
    caller.execute("BEGIN")
    caller.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('b', 'tests.task', %s)", [at(-1)]
    )
    caller.execute(
        "UPDATE tenantfair_run SET status = 'completed', wake_at = NULL, finished_at = now() WHERE id = %s",
        [old],
    )
    found = domain.claim(5, by=caller)
    assert found.scopes == ["b"]
    caller.execute("COMMIT")


def test_scopes_with_nothing_due_are_inspected_once_and_empty(domain: ClaimDomain) -> None:
    domain.waiting("waiting")
    domain.poisoned("poisoned")
    domain.queued("timer", wake=3600)
    domain.claimed("claimed")
    domain.ready("early", wake=1)
    found = domain.claim(3, now=NOW)
    assert found.visited == ["waiting", "poisoned", "timer", "claimed", "early"]
    assert set(found.dispositions) == {"empty_page"}
    assert found.denials == {"empty_page": 5}
    assert domain.claim(3).visited == []
