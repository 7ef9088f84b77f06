"""On random states, `explain` agrees with what the next claims do.

TENANTFAIR_EXPLAIN_SEED is the first seed. A failure names its seed and the steps that led to it.
"""

import os
from collections import Counter
from dataclasses import replace
from datetime import timedelta
from typing import get_args

import pytest

from tenantfair.core.reasons import Reason
from tenantfair.runs.explanation import diagnosis
from tests.support.randomized.explain_check import check_explanations
from tests.support.randomized.model_check import open_model_domain

pytestmark = pytest.mark.slow

SEED = int(os.environ.get("TENANTFAIR_EXPLAIN_SEED", "0"))
TICK = timedelta(microseconds=1)


@pytest.fixture
def model_domain(transactional_db):
    with open_model_domain() as found:
        yield found


def test_explanations_agree_with_the_next_claims(model_domain):
    met = sum((check_explanations(model_domain, seed) for seed in range(SEED, SEED + 25)), Counter())
    assert SEED or met.keys() >= {*get_args(Reason), "bounded"}


@pytest.mark.parametrize(
    ("applies", "lie"),
    [
        pytest.param(lambda it: it.ahead, lambda it: {"ahead": it.ahead + 1}, id="one more ahead"),
        pytest.param(lambda it: it.running, lambda it: {"running": it.running + 1}, id="one more running"),
        pytest.param(
            lambda it: it.next_token_at,
            lambda it: {"next_token_at": it.next_token_at + TICK},
            id="a later token",
        ),
        pytest.param(
            lambda it: it.max_other_starts, lambda it: {"max_other_starts": 0}, id="no other starts"
        ),
        pytest.param(
            lambda it: it.reason == "at_cap",
            lambda it: {"reason": "behind_own_runs", "limited_by": None},
            id="no cap",
        ),
    ],
)
def test_the_judge_notices_a_wrong_explanation(model_domain, monkeypatch, applies, lie):
    honest = diagnosis.explain_run_at

    def lying(*arguments):
        found = honest(*arguments)
        return replace(found, **lie(found)) if applies(found) else found

    monkeypatch.setattr(diagnosis, "explain_run_at", lying)
    # The comparison with the tenant's explanation must not be what notices it.
    monkeypatch.setattr("tests.support.randomized.explain_check.Trial.check_tenant", lambda _: None)
    with pytest.raises(AssertionError):
        sum((check_explanations(model_domain, seed) for seed in range(25)), Counter())
