from __future__ import annotations

import pytest

from tenantfair import policy
from tests.runs.batches.support import BROKEN
from tests.support.db.rows import assert_exact, connect, sessions


@pytest.fixture(autouse=True)
def _nothing_is_broken():
    yield
    BROKEN.clear()


@pytest.fixture
def session(transactional_db):
    """Give out sessions on a domain with a policy. At the end, the tenants' counts must be exact."""
    policy.synchronize()
    with sessions() as another:
        yield another
    with connect() as observer:
        assert_exact(observer)
