"""More seeds of the random walk in tests/runs/test_walk.py."""

import pytest

from tests.runs.test_walk import check_walk

pytestmark = pytest.mark.slow


@pytest.mark.django_db
@pytest.mark.parametrize("seed", range(2, 12))
def test_the_cap_holds_after_every_step(seed: int) -> None:
    check_walk(seed)
