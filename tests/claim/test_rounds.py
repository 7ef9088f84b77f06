"""Serving several rounds at once changes no tenant's starts, and equal tenants stay equal as others change.

The expected starts come from a plain round robin here, not from the model, which batches rounds too.
"""

import random
from collections import Counter, deque
from itertools import islice

import pytest


def going_round(turns, weights, runs):
    """Yield the tenant of each start. A turn is its weight in single starts, to its members in rotation."""
    rotations = {name: deque(members) for name, members in turns.items()}
    while runs.total():
        for name, members in rotations.items():
            for _ in range(weights[name]):
                if member := next((member for member in members if runs[member]), None):
                    members.remove(member)
                    members.append(member)
                    runs[member] -= 1
                    yield member


@pytest.mark.parametrize("seed", range(12))
def test_every_call_gives_the_starts_of_single_runs_going_round(domain, seed):
    chance = random.Random(seed)
    domain.policy(cap=1000)
    turns, weights, runs = {}, {}, Counter()
    for name in "abcdefghi"[: chance.choice((1, 2, 3, 5, 9))]:
        weights[name] = chance.choice((1, 1, 1, 2, 3, 7))
        domain.options(name, weight=weights[name])
        turns[name] = [f"{name}{number}" for number in range(chance.choice((0, 0, 0, 2, 5)))] or [name]
        if turns[name] != [name]:
            domain.group(name, *turns[name])
        for member in turns[name]:
            queued, cap = chance.choice((1, 3, 20, 60)), chance.choice((2, 11, 1000, 1000))
            domain.override(member, cap)
            domain.queued(member, queued)
            runs[member] = min(queued, cap)

    expected = going_round(turns, weights, runs)
    while scopes := domain.claim(chance.choice((1, 2, 7, 16, 50, 120))).scopes:
        assert Counter(scopes) == Counter(islice(expected, len(scopes)))
    assert next(expected, None) is None


def arrive(domain, names, runs):
    domain.db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)"
        " SELECT name, 't', '2020-01-01Z' FROM unnest(%s::text[]) AS name, generate_series(1, %s)",
        [names, runs],
    )


def widest_gap(domain, names, demands, between=lambda: None):
    """Claim once for each demand, and return the largest difference in starts among `names` after a call."""
    starts, gap = Counter(), 0
    for demand in demands:
        between()
        starts.update(domain.claim(demand).scopes)
        gap = max(gap, max(starts[name] for name in names) - min(starts[name] for name in names))
    assert min(starts[name] for name in names) > 1
    return gap


@pytest.mark.parametrize("seed", range(2))
def test_equal_tenants_stay_within_one_while_others_come_and_go(domain, seed):
    chance = random.Random(seed)
    domain.policy(cap=1000)
    steady = [f"t{number:03}" for number in chance.sample(range(12), 5)]
    arrive(domain, [f"t{number:03}" for number in range(12)], 1)
    arrive(domain, steady, 400)

    def others_write():
        others = {f"t{number:03}" for number in chance.sample(range(200), chance.choice((0, 0, 1, 3, 50)))}
        arrive(domain, sorted(others.difference(steady)), chance.choice((1, 2)))

    assert widest_gap(domain, steady, chance.choices((1, 3, 8, 50), k=40), others_write) <= 1


@pytest.mark.parametrize(
    ("last_call", "tenants", "gap"),
    [("exhausted", 5, 1), ("exhausted", 70, 1), ("filled", 32, 1), ("filled", 70, 2)],
)
def test_tenants_that_arrive_together_stay_within_one_unless_the_lap_ends_among_them(
    domain, last_call, tenants, gap
):
    arrive(domain, ["a", "b", "c"], 1)
    assert domain.claim(3 if last_call == "filled" else 4).call.disposition == last_call
    names = [f"t{number:03}" for number in range(tenants)]
    arrive(domain, names, 10)
    assert widest_gap(domain, names, [8] * (3 * tenants // 8 + 1)) == gap
