import pytest

from tenantfair import policy


@pytest.fixture
def initialised() -> None:
    """A domain as a first worker start with the default settings leaves it."""
    policy.synchronize()
