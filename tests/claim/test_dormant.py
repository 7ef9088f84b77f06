"""Behind a stretch in which nothing is due, a claim passes the next at once if it can (decision 0025)."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.support.claim_support import LEASE, SHIPPED, Bench, bench, inserted

pytestmark = pytest.mark.django_db

# A call of demand one looks at 33 positions first.
DORMANT = [f"t{number}" for number in range(40)]
BUDGET = 50


@pytest.fixture
def domain(db: None) -> Iterator[Bench]:
    with bench() as found:
        for scope in DORMANT:
            found.queued(scope, wake=1)
        yield found


def after_a_call_in_vain(domain: Bench, passed: int) -> None:
    cursor = domain.position(DORMANT[passed - 1]) if passed else 0
    domain.policy(cap=1, budget=BUDGET, cursor=cursor, fruitless=BUDGET)


def test_a_dormant_stretch_is_passed_without_asking_each_scope(domain: Bench) -> None:
    domain.claimed("live", since=-LEASE)
    domain.ready("admitted", wake=1)
    after_a_call_in_vain(domain, 0)
    refusal = "IF v_chunk > 33 THEN RAISE 'asked each'; END IF;"
    text = inserted(SHIPPED, refusal, after="IF v_position IS NULL THEN")
    found = domain.claim(function=domain.function("claim_without_second_skim", text))
    assert found.visited == [*DORMANT, "live", "admitted", *DORMANT][:BUDGET]
    assert found.denials == {"empty_page": BUDGET}


ADMISSIBLE: dict[str, Callable[[Bench], object]] = {
    "due just now": lambda domain: domain.queued("x", wake=0),
    "admitted": lambda domain: domain.ready("x", wake=0),
    "expired": lambda domain: domain.expired("x"),
}


@pytest.mark.parametrize("passed", [0, 1], ids=["from the start", "from within a lap"])
@pytest.mark.parametrize("state", ADMISSIBLE)
def test_work_behind_dormant_scopes_is_not_passed(domain: Bench, state: str, passed: int) -> None:
    ADMISSIBLE[state](domain)
    after_a_call_in_vain(domain, passed)
    found = domain.claim()
    assert (found.scopes, found.visited) == (["x"], [*DORMANT[passed:], "x"])


def test_a_full_scope_behind_dormant_ones_is_skimmed_and_told_as_full(domain: Bench) -> None:
    domain.claimed("full")
    domain.queued("full")
    after_a_call_in_vain(domain, 0)
    text = inserted(SHIPPED, "RAISE 'probed';", after="IF NOT v_skims THEN")
    found = domain.claim(function=domain.function("claim_without_probe", text))
    assert found.denials == {"empty_page": BUDGET - 1, "cap_debt_denial": 1}
