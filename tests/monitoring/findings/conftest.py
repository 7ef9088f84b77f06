import pytest

from tests.support.factories import policy_in_force


@pytest.fixture(autouse=True)
def fair(db):
    policy_in_force()
