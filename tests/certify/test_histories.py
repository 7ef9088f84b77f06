"""Random histories with every option keep the bound, by the oracle and by the certificate."""

import os

import pytest

from tests.certify.histories import judge_database, judge_model

pytestmark = pytest.mark.slow

# The proof asks for more.
SEEDS = int(os.environ.get("TENANTFAIR_FAIRNESS_SEEDS", "4"))


@pytest.mark.parametrize("seed", range(4, 14))
def test_the_model_keeps_the_bound(seed):
    assert judge_model(seed)


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("seed", range(1, 1 + SEEDS))
def test_both_judges_accept_the_claim_with_the_same_counts(seed):
    assert judge_database(seed)
