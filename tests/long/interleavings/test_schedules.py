"""A fixed sample of the schedules of every race; `make proof PART=schedules` plays many more."""

from __future__ import annotations

import pytest

from tests.long.interleavings.actors import ROLLBACK, TERMINATE
from tests.long.interleavings.explore import Explorer
from tests.long.interleavings.seen import End
from tests.long.interleavings.specs import CASES, race_of
from tests.long.interleavings.stage import Stage

SEED = 7


@pytest.mark.parametrize("name", CASES)
def test_sample_of_schedules_has_allowed_outcomes(stage: Stage, name: str) -> None:
    walk = Explorer(stage, CASES[name]).sample(5, SEED)
    assert walk.keys
    assert not walk.failures, "\n".join(failure.as_test() for failure in walk.failures)


@pytest.mark.parametrize("end", [End(ROLLBACK), End(TERMINATE, 2)], ids=str)
@pytest.mark.parametrize("name", {race_of(name): name for name in CASES}.values())
def test_session_that_does_not_commit_leaves_no_trace(stage: Stage, name: str, end: End) -> None:
    assert Explorer(stage, CASES[name], {"A": end}).at_random(1, SEED).failures == []


def test_older_run_that_is_there_before_the_pick_is_not_bypassed(stage: Stage) -> None:
    late = Explorer(stage, CASES["older run"]).follow("A:pick", "B", "A")
    assert (late.problems, late.word("A")) == ([], "r9")
    too_late = Explorer(stage, CASES["older run"]).follow("A", "B")
    assert (too_late.problems, too_late.word("A")) == ([], "r1")


def test_last_finish_of_a_tenant_that_joins_a_group_wakes_the_group(stage: Stage) -> None:
    """The finish has found no group to nudge; the join and a claim must not both overtake its commit."""
    seen = Explorer(stage, CASES["regrouping, last finish"]).follow("B:folded", "C", "A", "B")
    assert (seen.problems, seen.done) == ([], "ABC")


def test_finish_of_the_old_holder_is_lost_after_a_takeover(stage: Stage) -> None:
    assert Explorer(stage, CASES["takeover, completed"]).follow("A").word("B") == "lost"
    assert Explorer(stage, CASES["takeover, completed"]).follow("B").word("A") == "nothing"
