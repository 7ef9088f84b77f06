"""The last slot of a cap and the last token of a rate, between claims, finishes and edits."""

from __future__ import annotations

from dataclasses import replace

from tenantfair import policy
from tests.long.interleavings.case import Case
from tests.long.interleavings.operations import claims, configures, edits, enqueues, puts_override, settles
from tests.long.interleavings.specs.rules import first_claim_only, seen_from
from tests.long.interleavings.state import HOURLY, State, runs

IN_G = {"group_key": "'g'"}
GROUP = {"g": IN_G, "a": IN_G, "b": IN_G}

# In each state one slot or token is left. r1 is held, and r2 and r3 compete.
ONE_TENANT = runs(r1="a claimed", r2="a queued mail", r3="a queued")
TWO_MEMBERS = runs(r1="a claimed", r2="a queued mail", r3="b queued")
SLOTS = {
    "cap": State(ONE_TENANT, cap=2),
    "group": State(TWO_MEMBERS, cap=9, scopes={"g": 2}, options=GROUP),
    "queue": State(
        runs(r1="a claimed", r2="a queued", r3="a queued"),
        cap=9,
        policy={"queue_caps": """'{"default": 2}'"""},
    ),
}
TOKENS = {
    "tenant": State(ONE_TENANT, cap=9, options={"a": HOURLY}),
    "default": State(ONE_TENANT, cap=9, policy=HOURLY),
    "group": State(TWO_MEMBERS, cap=9, scopes={"g": None}, options=GROUP | {"g": IN_G | HOURLY}),
}
LIMITS = {f"last slot, {name}": state for name, state in SLOTS.items()}
LIMITS |= {f"last token, {name}": state for name, state in TOKENS.items()}

FINISH = settles("completed", "r1", row=False)


def short(queues: list[str] | None = None):
    return claims(2, only=("pick", "park"), queues=queues)


def tightened(name: str, state: State, edit, *may_owe: str) -> Case:
    """An edit takes the last slot away: a claim that plans after it gets nothing."""
    sessions = {"A": claims(2), "B": edit}
    return Case(name, state, sessions, rule=seen_from("plan", "nothing"), may_owe=frozenset(may_owe))


CASES = [
    *(
        Case(
            f"{name}, claim",
            state,
            {"A": claims(2, queues=["default"]), "B": claims(2, queues=["mail", "default"])},
            rule=first_claim_only,
        )
        for name, state in LIMITS.items()
    ),
    # The first claim parks the tenant. An enqueue wakes it, so that the second claim has to count.
    *(
        Case(
            f"{name}, enqueue",
            state,
            {"A": short(["default"]), "B": short(), "C": replace(enqueues("r9", scopes="a"), fold=False)},
            rule=first_claim_only,
        )
        for name, state in LIMITS.items()
    ),
    # A finish frees one more slot, and a third run must not get in.
    *(
        Case(
            f"last slot, {name}, finish",
            replace(state, runs=[*state.runs, *runs(r4="a queued")]),
            {"A": short(["default"]), "B": short(), "C": FINISH},
        )
        for name, state in SLOTS.items()
    ),
    # Neither a finish nor an edit gives a token back.
    *(
        Case(
            f"last token, {name}, {other.name}",
            state,
            {"A": short(["default"]), "B": short(), "C": other},
            rule=first_claim_only,
        )
        for name, state in TOKENS.items()
        for other in (FINISH, configures("g" if name == "group" else "a", rate="2/h"))
    ),
    tightened("last slot, cap, lowered", SLOTS["cap"], puts_override("a", 1), "a"),
    tightened("last slot, queue, lowered", SLOTS["queue"], configures("a", queue_caps={"default": 1})),
    tightened("last slot, group, lowered", SLOTS["group"], puts_override("g", 1), "g"),
    tightened("last slot, group, paused", SLOTS["group"], edits("pause", lambda: policy.pause("g"))),
    tightened(
        "last slot, group, joined",
        replace(SLOTS["group"], runs=[*TWO_MEMBERS, *runs(r4="c claimed")]),
        configures("c", parent="g"),
        "g",
    ),
    Case(
        "last slot, group, left",
        SLOTS["group"],
        {"A": short(["default"]), "B": short(), "C": configures("b", parent=None)},
    ),
    Case(
        "last slot, queue, paused",
        SLOTS["queue"],
        {"A": claims(2), "B": edits("pause queue", lambda: policy.pause_queue("default"))},
        rule=seen_from("lock_policy", "nothing"),
    ),
]
