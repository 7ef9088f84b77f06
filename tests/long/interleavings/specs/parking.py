"""A claim that parks a tenant, beside each write that can make the tenant admissible.

The recount in `tests.spec.wakeups` judges every committed state, so these cases list no outcomes.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from tenantfair import policy
from tests.long.interleavings.case import Case
from tests.long.interleavings.operations import (
    OUTCOMES,
    Operation,
    beats,
    cancels,
    cancels_and_stops,
    claims,
    configures,
    edits,
    enqueues,
    enqueues_in_queues,
    puts_default,
    puts_override,
    settles,
    signals,
)
from tests.long.interleavings.specs.rules import fifo, never_waits, seen_from
from tests.long.interleavings.state import EMPTY_BUCKET, State, runs

LATER = datetime(2100, 1, 1, tzinfo=UTC)
IN_G = {"group_key": "'g'"}

IDLE = State(runs(r1="a waiting"))
AT_CAP = State(runs(r1="a claimed", r2="a queued"))
QUEUED = runs(r1="a queued")
GROUP_AT_CAP = State(
    runs(r1="a claimed", r2="b queued"), scopes={"g": 1}, options={"g": IN_G, "a": IN_G, "b": IN_G}
)
# b waits in a group that has a free slot until a joins it.
OUTSIDE = replace(GROUP_AT_CAP, options={"g": IN_G, "b": IN_G})

# Three sessions have too many orders with every gate.
SHORT = claims(only=("plan", "plan_loans", "park"))


def writes(name: str, state: State, write: Operation, claim: Operation | None = None) -> Case:
    """A write that must never wait for the claim."""
    return Case(f"parking, {name}", state, {"A": claim or claims(), "B": write}, rule=never_waits)


def lifts(name: str, state: State, edit: Operation, run: str) -> Case:
    """An edit that lifts a limit: a claim that begins after it gets `run`."""
    rule = seen_from("lock_policy", run, unless=(run,))
    return Case(f"parking, {name}", state, {"A": claims(), "B": edit}, rule=rule)


def regrouping(name: str, state: State, write: Operation, parent: str | None) -> Case:
    """Tenant a changes its parent while it is written to and a claim parks."""
    sessions = {"A": SHORT, "B": write, "C": configures("a", parent=parent)}
    return Case(f"regrouping, {name}", state, sessions, may_owe=frozenset({"g"}))


def alarm(name: str, state: State, other: Operation) -> Case:
    """The tenant was parked long ago, and its alarm is due."""
    rule = fifo(("r1",)) if other.is_claim else never_waits
    return Case(
        f"alarm, {name}", replace(state, parked_at="'2020-01-01'"), {"A": claims(), "B": other}, rule=rule
    )


CASES = [
    writes("enqueue", IDLE, enqueues("r9", scopes="a")),
    writes("future enqueue", IDLE, enqueues("r9", scopes="a", due=LATER)),
    writes("signal", IDLE, signals("r1")),
    writes("last run granted", State(QUEUED, cap=2), enqueues("r9", scopes="a"), claims(2)),
    writes(
        "another queue",
        State(runs(r1="a queued mail"), cap=2),
        enqueues("r9", scopes="a"),
        claims(2, queues=["mail"]),
    ),
    *(
        writes(
            f"two queues{name}",
            State(runs(r1="a queued mail"), cap=3, options=options),
            enqueues_in_queues("a", r8="default", r9="mail"),
            claims(2, queues=["mail"]),
        )
        for name, options in (("", {}), (" of a member", {"a": {"group_key": "'a'"}}))
    ),
    *(writes(kind, AT_CAP, settles(kind, "r1", row=False)) for kind in OUTCOMES),
    writes("cancel", AT_CAP, cancels("r1")),
    writes("a place is freed", AT_CAP, cancels_and_stops("r1")),
    writes("a member's place is freed", GROUP_AT_CAP, cancels_and_stops("r1")),
    writes("last run of a member", GROUP_AT_CAP, settles("completed", "r1", row=False)),
    writes("member snoozes", GROUP_AT_CAP, settles("snoozed", "r1", row=False)),
    lifts("cap", AT_CAP, puts_override("a", 2), "r2"),
    lifts("default cap", AT_CAP, puts_default(2), "r2"),
    lifts("group cap", GROUP_AT_CAP, puts_override("g", 2), "r2"),
    lifts("leave", GROUP_AT_CAP, configures("a", parent=None), "r2"),
    lifts("waiting member leaves", GROUP_AT_CAP, configures("b", parent=None), "r2"),
    lifts("rate", State(QUEUED, options={"a": EMPTY_BUCKET}), configures("a", rate=None), "r1"),
    lifts(
        "resume",
        State(QUEUED, options={"a": {"paused": "true"}}),
        edits("resume", lambda: policy.resume("a")),
        "r1",
    ),
    lifts(
        "resume queue",
        State(QUEUED, policy={"paused_queues": """'["default"]'"""}),
        edits("resume queue", lambda: policy.resume_queue("default")),
        "r1",
    ),
    lifts(
        "resume domain",
        State(QUEUED, policy={"paused": "true"}),
        edits("resume domain", policy.resume_domain),
        "r1",
    ),
    regrouping("last finish", OUTSIDE, settles("completed", "r1", row=False), "g"),
    regrouping("snooze", OUTSIDE, settles("snoozed", "r1", row=False), "g"),
    regrouping("last finish and leave", GROUP_AT_CAP, settles("completed", "r1", row=False), None),
    regrouping(
        "enqueue",
        replace(OUTSIDE, runs=IDLE.runs, scopes={"g": 1, "b": None}),
        enqueues("r9", scopes="a"),
        "g",
    ),
    regrouping(
        "future enqueue and leave",
        replace(GROUP_AT_CAP, runs=IDLE.runs, scopes={"g": 1, "b": None}),
        enqueues("r9", scopes="a", due=LATER),
        None,
    ),
    alarm("timer", State(QUEUED), claims(queues=["default"])),
    alarm("expiry", State(runs(r1="a expired")), claims()),
    alarm("heartbeat", State(runs(r1="a expired")), beats("r1")),
    alarm("finish", State(runs(r1="a expired", r2="a queued")), settles("completed", "r1")),
    alarm("future enqueue", State(QUEUED, cap=2), enqueues("r9", scopes="a", due=LATER)),
]
