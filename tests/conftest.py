"""Fixtures for all tests."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.claim_support import Bench, bench
from tests.support.many_databases import east  # noqa: F401 - a fixture

pytest.register_assert_rewrite("tests.support.model_check")


@pytest.fixture
def domain(db: None) -> Iterator[Bench]:
    """An empty domain in mode tenant_fair with a cap of 10, cleared after the test."""
    with bench() as found:
        yield found
