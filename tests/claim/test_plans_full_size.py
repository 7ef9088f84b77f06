"""Claim, parking, idle check, fold and sweep touch a bounded number of pages, whatever the tables hold."""

import pytest

from tests.claim.plans import SHAPES, assert_bounded_with_any_statistics, open_measured_domain

pytestmark = pytest.mark.slow

LARGE = ("higher priority", "another queue", "parked tenants", "many nudges")


@pytest.mark.django_db
@pytest.mark.parametrize("shape", SHAPES)
def test_pages_are_bounded_by_tenants_and_outcomes(shape):
    with open_measured_domain() as domain:
        assert_bounded_with_any_statistics(domain, SHAPES[shape], 100_000 if shape in LARGE else 50_000)
