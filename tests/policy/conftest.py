import pytest

from tenantfair import policy


@pytest.fixture
def initialised() -> None:
    """A domain as a first worker start with a cap of 10 leaves it."""
    policy.synchronize()
