"""After a call that was all in vain a claim skims the ring. That shows in its cost alone (decision 0020)."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.support.claim_support import SHIPPED, Bench, bench, inserted

pytestmark = pytest.mark.django_db


@pytest.fixture
def domain(db: None) -> Iterator[Bench]:
    """Two scopes that are full, one of them by a cap of its own, and two that are dormant."""
    with bench() as found:
        found.policy(cap=2, fruitless=32)
        found.override("", 3)
        for scope, claims in (("", 3), ("full", 2)):
            found.claimed(scope, claims)
            found.queued(scope)
        found.queued("later", wake=1)
        found.claimed("working")
        yield found


def test_full_and_dormant_scopes_are_passed_without_a_probe(domain: Bench) -> None:
    text = inserted(SHIPPED, "RAISE 'probed';", after="IF NOT v_skims THEN")
    found = domain.claim(function=domain.function("claim_without_probe", text))
    assert found.dispositions == ["cap_debt_denial", "cap_debt_denial", "empty_page", "empty_page"] * 8
    assert found.denials == {"cap_debt_denial": 16, "empty_page": 16}


ADMISSIBLE: dict[str, Callable[[Bench], object]] = {
    "due just now": lambda domain: domain.queued("x", wake=0),
    "one slot": lambda domain: (domain.claimed("x"), domain.queued("x")),
    "one slot of an override": lambda domain: (
        domain.override("x", 3),
        domain.claimed("x", 2),
        domain.queued("x"),
    ),
    "no cap": lambda domain: (domain.override("x", 2147483647), domain.claimed("x", 2), domain.queued("x")),
    "one slot beside another's debt": lambda domain: (
        domain.claimed("full"),
        domain.claimed("x"),
        domain.queued("x"),
    ),
    "claims without a marker": lambda domain: (
        domain.claimed("x", 2, tenant_admitted_at=None),
        domain.queued("x"),
    ),
    "admitted": lambda domain: domain.ready("x", wake=0),
    "expired": lambda domain: domain.expired("x"),
    "expired and full": lambda domain: (domain.claimed("x"), domain.expired("x"), domain.queued("x")),
}


@pytest.mark.parametrize("state", ADMISSIBLE)
def test_the_one_position_with_something_to_grant_is_not_passed(domain: Bench, state: str) -> None:
    ADMISSIBLE[state](domain)
    found = domain.claim()
    assert (found.scopes, found.call.inspections) == (["x"], 5)
