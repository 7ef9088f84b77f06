"""The harness itself: gates, steps, replays, and that each check can fail."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from tenantfair.claim.records import Call
from tests.long.interleavings import gates
from tests.long.interleavings.bed import connect
from tests.long.interleavings.case import Case
from tests.long.interleavings.explore import Explorer
from tests.long.interleavings.look import Domain, violations
from tests.long.interleavings.operations import LONG_AGO, Told, enqueues
from tests.long.interleavings.seen import Seen
from tests.long.interleavings.specs import CASES
from tests.long.interleavings.stage import Stage
from tests.long.interleavings.state import State, runs
from tests.support.db import markers

# Gates


def test_every_gate_is_a_marker_of_the_current_sql() -> None:
    assert {*gates.CLAIM, *gates.FOLD} <= markers.functions_by_marker().keys()


def test_gates_are_open_to_other_sessions(stage: Stage) -> None:
    stage.prepare(CASES["two claims"].state.script(), gates.NO_ROW_GATE)
    stage.reset()
    with connect(stage.database) as session:
        session.execute("SET lock_timeout = '1ms'")
        rows = session.execute(
            "SELECT * FROM tenantfair_claim(now(), now() - interval '1 minute', 1, 5, NULL, false)"
        ).fetchall()
        assert [row[0] for row in rows] == ["outcome", "call"]
        assert session.execute("SHOW lock_timeout").fetchone() == ("1ms",)


# Steps


def replay(stage: Stage, case: str, order: str) -> Seen:
    seen = Explorer(stage, CASES[case]).replay(order)
    assert seen.problems == []
    return seen


def test_step_of_one_session_moves_no_other(stage: Stage) -> None:
    seen = replay(stage, "partition deleted", "AAABBB")
    assert [what[0] for what in seen.trace] == list(seen.order)


def test_session_that_waits_for_another_goes_on_when_it_may(stage: Stage) -> None:
    seen = replay(stage, "two claims", "ABABAAAAAAAAAAAA")
    assert seen.order.startswith("AB")
    assert seen.trace.index("A:done") < seen.trace.index("B:lock_policy")
    assert (seen.word("A"), seen.word("B")) == ("r1", "nothing")


def test_same_order_is_the_same_schedule(stage: Stage) -> None:
    assert replay(stage, "cancel", "ABBABABAAB").key == replay(stage, "cancel", "ABBABABAAB").key


def test_schedules_that_differ_in_a_waiting_step_only_are_one(stage: Stage) -> None:
    assert replay(stage, "two claims", "ABA").key == replay(stage, "two claims", "AABA").key
    assert replay(stage, "two claims", "ABA").key != replay(stage, "two claims", "BAB").key


def test_sample_of_two_independent_sessions_has_distinct_schedules(stage: Stage) -> None:
    apart = Case(
        "apart",
        State(scopes={"a": None, "b": None}),
        {"A": enqueues("r8", scopes="a"), "B": enqueues("r9", scopes="b")},
    )
    walk = Explorer(stage, apart).sample(30, 1)
    assert (len(walk.keys), walk.failures) == (30, [])


def test_failing_schedule_prints_itself_as_a_test(stage: Stage) -> None:
    case = replace(CASES["two claims, two tenants"], outcomes=frozenset({"never"}))
    failure = Explorer(stage, case).sample(1, 1).failures[0]
    source = failure.as_test()
    assert "outcome: " in source
    scope: dict[str, Any] = {"Explorer": Explorer, "CASES": CASES}
    exec(source, scope)
    scope["test_schedule_of_two_claims__two_tenants"](stage)


# What is judged


def broken(change: Callable[[dict[str, Any]], Any], stage: Stage, **states: str) -> list[str]:
    """Return the numbers of the invariants that a change to a good domain breaks."""
    stage.prepare(State(runs(**states)).script(), gates.NO_ROW_GATE)
    stage.reset()
    text = stage.look()
    first = Domain(text)
    assert list(violations(first, first)) == []
    found = json.loads(text)
    change(found)
    return sorted({problem.split()[0] for problem in violations(Domain(json.dumps(found)), first)})


def run(**columns: Any) -> Callable[[dict[str, Any]], Any]:
    return lambda found: found["runs"]["r1"].update(columns)


BREACHES: dict[str, tuple[str, Callable[[dict[str, Any]], Any]]] = {
    "more admitted than the cap": ("I1", lambda found: found["policies"][0].update(max_active=0)),
    "a token without a slot": ("I2", run(is_admitted=False)),
    "a slot of a run that is not due": ("I3", run(token=None, is_timed=False, is_waking=True, is_due=False)),
    "a token without its time": ("I4", run(is_timed=False)),
    "one token twice": ("I4", lambda found: found["runs"]["r2"].update(token=found["runs"]["r1"]["token"])),
    "a count too low": ("I5", lambda found: found["ring"]["a"].update(count=0)),
    "a lost wake-up": ("lost", lambda found: found.update(lost=["1"])),
    "notes left": ("I5", lambda found: found.update(pending=1)),
    "no ring position": ("I6", lambda found: found["ring"].pop("a")),
    "no partition": ("I6", lambda found: found["partitions"].pop("a")),
    "off the ring": ("I6", lambda found: found["ring"]["a"].update(in_ring=False)),
    "moved back": ("I7", lambda found: found["ring"]["b"].update(position=0)),
    "no policy": ("I8", lambda found: found.update(policies=[])),
    "an impossible cursor": ("I8", lambda found: found["policies"][0].update(scan_ring_position=9)),
    "too many starts": ("I9", run(attempts=6)),
    "poisoned and admitted": ("I10", run(is_poisoned=True)),
    "finished and claimed": ("I10", run(status="completed", is_finished=True)),
    "finished without an end": ("I10", run(status="completed")),
}


@pytest.mark.parametrize("name", BREACHES)
def test_each_invariant_can_fail(stage: Stage, name: str) -> None:
    number, change = BREACHES[name]
    assert number in broken(change, stage, r1="a claimed", r2="b claimed")


def judged(stage: Stage, **told: Told) -> list[str]:
    """Return what is wrong if two claims had these results after a correct schedule."""
    explorer = Explorer(stage, CASES["two claims, two tenants"])
    seen = explorer.replay("A" * 20)
    assert seen.problems == []
    for letter, words in told.items():
        seen.jobs[letter].result = words
    return list(
        replace(CASES["two claims, two tenants"], outcomes=frozenset(), rule=None).judge(seen, seen.looks[0])
    )


def call(**changes: Any) -> Call:
    return Call(**{"demand": 1, "inspections": 1, "outcomes": 1, "before": (0, 2), "after": (1, 1)} | changes)


FORGERIES: dict[str, tuple[str, dict[str, Told]]] = {
    "two outcomes of one claim": ("I15", {"A": Told("", accepted=("r1",)), "B": Told("", accepted=("r1",))}),
    "one token for two claims": (
        "I4",
        {"A": Told("", leases=(("r1", "t", LONG_AGO),)), "B": Told("", leases=(("r2", "t", LONG_AGO),))},
    ),
    "a call from elsewhere": ("I18", {"A": Told("", call=call(before=(7, 7)))}),
    "a call too long": ("I21", {"A": Told("", call=call(inspections=33))}),
    "more than was asked for": ("I21", {"A": Told("", call=call(outcomes=2))}),
    "a grant without a step of the epoch": (
        "I19",
        {"A": Told("", scopes=("a",)), "B": Told("", scopes=("a",))},
    ),
}


@pytest.mark.parametrize("name", FORGERIES)
def test_what_sessions_were_told_is_judged(stage: Stage, name: str) -> None:
    number, told = FORGERIES[name]
    assert number in {problem.split()[0] for problem in judged(stage, **told)}


def test_stage_keeps_its_statements_when_a_case_without_a_row_gate_follows_many_with_one(
    stage: Stage,
) -> None:
    for _ in range(10):
        stage.control.execute(gates.ROW_GATE)
    stage.control.execute(gates.NO_ROW_GATE)
    assert json.loads(stage.look())
