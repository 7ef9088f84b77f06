"""The claim does what `tests/spec/model.py` says, on random states and along random histories.

TENANTFAIR_MODEL_SEED is the first seed. A failure names its seed and lists the steps that led to it.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator

import pytest

from tests.support.claims import ClaimDomain
from tests.support.randomized.model_check import check_history, open_model_domain

SEED = int(os.environ.get("TENANTFAIR_MODEL_SEED", "0"))


@pytest.fixture
def model_domain(db: None) -> Iterator[ClaimDomain]:
    with open_model_domain() as found:
        yield found


def test_claims_on_random_states_are_those_of_the_model(model_domain: ClaimDomain) -> None:
    for seed in range(SEED, SEED + 40):
        check_history(model_domain, seed, steps=0)


def test_every_step_of_random_histories_is_that_of_the_model(model_domain: ClaimDomain) -> None:
    met = sum((check_history(model_domain, seed, steps=40) for seed in range(SEED, SEED + 7)), Counter())
    assert met.keys() >= {"filled", "exhausted", "grant", "queued_ready", "expired"}


def test_histories_with_limited_queues_are_those_of_the_model(model_domain: ClaimDomain) -> None:
    met = [check_history(model_domain, seed, steps=30, limits=True) for seed in range(SEED, SEED + 7)]
    assert sum(met, Counter()).keys() >= {"filled", "exhausted", "limited"}


def test_a_later_alarm_of_a_tenant_with_a_new_parent_parks_that_parent(model_domain: ClaimDomain) -> None:
    assert check_history(model_domain, 4129, steps=13, limits=True)["claims"] == 5
