import pytest

from tests.execution.leftovers.rig import Attempts


@pytest.fixture
def attempts():
    attempts = Attempts()
    yield attempts
    attempts.close()
