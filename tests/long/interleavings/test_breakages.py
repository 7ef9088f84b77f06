"""The schedules catch every broken control, and the same schedule passes on the shipped code."""

from __future__ import annotations

import pytest

from tests.long.interleavings.breakages import BREAKAGES, Breakage
from tests.long.interleavings.explore import Explorer
from tests.long.interleavings.specs import CASES
from tests.long.interleavings.stage import Stage

MOST = 200


@pytest.mark.parametrize("breakage", BREAKAGES, ids=lambda breakage: breakage.rule)
def test_broken_control_is_caught(stage: Stage, breakage: Breakage) -> None:
    with breakage.broken(stage):
        failure = Explorer(stage, CASES[breakage.case]).first_failure(MOST, breakage.problem)
    assert failure is not None, f"{MOST} schedules of {breakage.case} show nothing"
    assert Explorer(stage, CASES[breakage.case]).replay(failure.order).problems == []
