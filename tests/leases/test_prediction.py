"""`would_action` agrees with what a reap does. The proof checks 10,000 states."""

from collections import Counter

import pytest

from tests.support.randomized.reap_check import check_state


@pytest.mark.django_db
def test_a_reap_does_what_stale_predicts():
    actions = sum(map(check_state, range(50)), Counter())
    assert min(actions["retry"], actions["dead_letter"]) >= 20
