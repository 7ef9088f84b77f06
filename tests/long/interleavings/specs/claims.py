"""Claims beside other claims, cap edits and enqueues."""

from __future__ import annotations

from tests.long.interleavings.case import Case
from tests.long.interleavings.operations import (
    EARLIEST,
    claims,
    enqueues,
    enqueues_many,
    puts_budget,
    puts_default,
    puts_override,
    resets_override,
)
from tests.long.interleavings.specs.rules import fifo, of, seen_from
from tests.long.interleavings.state import State, runs

TWO = runs(r1="a queued", r2="a queued")
APART = runs(r1="a queued", r2="b queued")
HALF = runs(r1="a claimed", r2="a queued")
SCOPE_A = frozenset({"a"})

ONE_SLOT = of("r1 | nothing | r1 claimed@A, r2 queued", "nothing | r1 | r1 claimed@B, r2 queued")
ONE_EACH = of("r1 | r2 | r1 claimed@A, r2 claimed@B", "r2 | r1 | r1 claimed@B, r2 claimed@A")


def second_slot(word: str) -> frozenset[str]:
    """r1 has one slot; whether r2 gets another depends on who comes first."""
    return of(f"nothing | {word} | r1 claimed@old, r2 queued", f"r2 | {word} | r1 claimed@old, r2 claimed@A")


# A cap that is lowered before the partition is locked applies to the claim; one lowered later leaves debt.
lowered = seen_from("plan", "nothing", unless=("nothing",))
raised = seen_from("plan", "r2", unless=("r2",))

CASES = [
    Case("two claims", State(TWO), {"A": claims(), "B": claims()}, ONE_SLOT, fifo(("r1",))),
    Case("two claims, demand 2", State(TWO), {"A": claims(2), "B": claims(2)}, ONE_SLOT, fifo(("r1",))),
    Case(
        "two claims, cap 2", State(TWO, cap=2), {"A": claims(), "B": claims()}, ONE_EACH, fifo(("r1", "r2"))
    ),
    Case(
        "two claims, two tenants", State(APART), {"A": claims(), "B": claims()}, ONE_EACH, fifo(("r1", "r2"))
    ),
    Case(
        "two claims, two tenants, demand 2",
        State(APART),
        {"A": claims(2), "B": claims()},
        of("r1+r2 | nothing | r1 claimed@A, r2 claimed@A", "r2 | r1 | r1 claimed@B, r2 claimed@A"),
    ),
    Case(
        "three claims",
        State(runs(r1="a queued", r2="a queued", r3="a queued"), cap=2),
        {letter: claims(only=("lock_policy", "lease")) for letter in "ABC"},
        rule=fifo(("r1", "r2")),
    ),
    Case(
        "cap lowered",
        State(HALF, scopes={"a": 2}),
        {"A": claims(), "B": puts_override("a", 1)},
        second_slot("cap 1"),
        lowered,
        may_owe=SCOPE_A,
    ),
    Case(
        "cap lowered, expected",
        State(HALF, scopes={"a": 2}),
        {"A": claims(), "B": puts_override("a", 1, expected=1)},
        second_slot("cap 1"),
        lowered,
        may_owe=SCOPE_A,
    ),
    Case(
        "cap lowered, reset",
        State(HALF, scopes={"a": 2}),
        {"A": claims(), "B": resets_override("a")},
        second_slot("cap None"),
        lowered,
        may_owe=SCOPE_A,
    ),
    Case(
        "cap raised", State(HALF), {"A": claims(), "B": puts_override("a", 2)}, second_slot("cap 2"), raised
    ),
    Case(
        "cap raised, expected",
        State(HALF),
        {"A": claims(), "B": puts_override("a", 2, expected=1)},
        second_slot("cap 2"),
        raised,
    ),
    # An older run that is there when the queue is read is never bypassed.
    Case(
        "older run",
        State(runs(r1="a queued")),
        {"A": claims(), "B": enqueues("r9", scopes="a", due=EARLIEST)},
        of("r1 | enqueued | r1 claimed@A, r9 queued", "r9 | enqueued | r1 queued, r9 claimed@A"),
        seen_from("pick", "r9", unless=("r9",)),
    ),
    Case(
        "older run, demand 2",
        State(runs(r1="a queued"), cap=2),
        {"A": claims(2), "B": enqueues_many("r8", "r9", scopes="aa", due=EARLIEST)},
        of(
            "r1 | enqueued | r1 claimed@A, r8 queued, r9 queued",
            "r1+r8 | enqueued | r1 claimed@A, r8 claimed@A, r9 queued",
            "r8+r9 | enqueued | r1 queued, r8 claimed@A, r9 claimed@A",
        ),
        seen_from("pick", "r8+r9", unless=("r1+r8", "r8+r9")),
    ),
    Case(
        "new tenant",
        State(runs(r1="a queued")),
        {"A": claims(2), "B": enqueues("r9", scopes="b")},
        of("r1 | enqueued | r1 claimed@A, r9 queued", "r1+r9 | enqueued | r1 claimed@A, r9 claimed@A"),
        seen_from("plan", "r1+r9", unless=("r1+r9",)),
    ),
    Case(
        "new tenant, empty ring",
        State(scopes={"a": None}),
        {"A": claims(), "B": enqueues("r9", scopes="b")},
        of("nothing | enqueued | r9 queued", "r9 | enqueued | r9 claimed@A"),
        seen_from("plan", "r9", unless=("r9",)),
    ),
    Case(
        "new tenant, two",
        State(runs(r1="a queued")),
        {"A": claims(2), "B": enqueues_many("r8", "r9", scopes="bc")},
        of(
            "r1 | enqueued | r1 claimed@A, r8 queued, r9 queued",
            "r1+r8 | enqueued | r1 claimed@A, r8 claimed@A, r9 queued",
        ),
        seen_from("plan", "r1+r8", unless=("r1+r8",)),
    ),
    Case(
        "default cap",
        State(HALF, cap=2),
        {"A": claims(), "B": puts_default(1)},
        second_slot("cap 1"),
        seen_from("lock_policy", "nothing", unless=("nothing",)),
        may_owe=SCOPE_A,
    ),
    Case(
        "default cap, raise",
        State(HALF),
        {"A": claims(), "B": puts_default(2)},
        second_slot("cap 2"),
        seen_from("lock_policy", "r2", unless=("r2",)),
    ),
    Case(
        "default cap, budget",
        State(TWO),
        {"A": claims(), "B": puts_budget(64)},
        of("r1 | budget 64 | r1 claimed@A, r2 queued"),
    ),
]
