"""Equal tenants get equal starts, weights split them, and new tenants starve no old one."""

from collections import Counter

import pytest


def backlog(domain, tenants, runs):
    domain.policy(cap=100_000)
    return arrive(domain, tenants, runs)


def arrive(domain, tenants, runs):
    names = [f"t{number:03}" for number in range(tenants)]
    domain.db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)"
        " SELECT name, 't', '2020-01-01Z' FROM unnest(%s::text[]) AS name, generate_series(1, %s)",
        [names, runs],
    )
    return names


@pytest.mark.parametrize("tenants", [1, 2, 3, 9, 11, 33, 70])
@pytest.mark.parametrize("demand", [1, 8, 10, 50])
def test_equal_tenants_never_differ_by_more_than_one_start(domain, tenants, demand):
    names = backlog(domain, tenants, 12 * demand // tenants + 2)
    starts = Counter(dict.fromkeys(names, 0))
    for _ in range(12):
        found = domain.claim(demand)
        starts.update(found.scopes)
        assert len(found.outcomes) >= min(demand, 32)
        assert max(starts.values()) - min(starts.values()) <= 1


def test_tenants_that_arrive_beyond_the_end_of_a_lap_stay_at_most_two_starts_behind(domain):
    domain.queued("first")
    domain.claim()
    starts = Counter(dict.fromkeys(arrive(domain, 100, 5), 0))
    differences = set()
    for _ in range(40):
        starts.update(domain.claim(10).scopes)
        differences.add(max(starts.values()) - min(starts.values()))
    assert max(differences) == 2


@pytest.mark.parametrize("old", [2, 3])
def test_a_new_tenant_before_each_claim_starves_no_old_one(domain, old):
    names = backlog(domain, old, 10)
    deadline = dict.fromkeys(names, old)
    waiting = old
    for call in range(120):
        domain.queued(f"new{call}")
        (served,) = domain.claim().scopes
        waiting += served in names
        if served in names:
            # A lap takes the tenants that wait, and at most 32 that arrive during it.
            deadline[served] = call + waiting + 33
        assert call <= min(deadline.values())


@pytest.mark.parametrize("demand", [1, 8, 50])
def test_weight_three_against_one_splits_the_starts(domain, demand):
    heavy, light = backlog(domain, 2, 400)
    domain.options(heavy, weight=3)
    starts = Counter(scope for _ in range(200 // demand) for scope in domain.claim(demand).scopes)
    assert starts == {heavy: 150, light: 50}


def test_a_lone_tenant_gets_the_whole_demand_whatever_its_weight(domain):
    (name,) = backlog(domain, 1, 300)
    domain.options(name, weight=3)
    assert len(domain.claim(256).outcomes) == 256
