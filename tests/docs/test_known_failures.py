"""The page of known failures names tests that exist."""

from __future__ import annotations

import re

import pytest

from tests.support.docs_pages import INTERNALS, ROOT

pytestmark = pytest.mark.slow

PAGE = INTERNALS / "known-failures.md"


def test_every_failure_is_shown_by_a_test_that_is_there() -> None:
    named = re.findall(r"`((?:\w+/)*test_\w+\.py)(?:::(test_\w+))?`", PAGE.read_text())
    assert named
    for file, test in named:
        source = (ROOT / "tests" / file).read_text()
        assert f"def {test}(" in source or not test, (file, test)
