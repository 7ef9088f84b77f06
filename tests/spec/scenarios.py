"""Histories for the judges of fairness: random ones with every option, and a short one for each rule."""

from __future__ import annotations

from datetime import timedelta
from random import Random

from tests.spec.witness import Witness

SECOND = timedelta(seconds=1)
QUEUES = ("mail", "imports")
_QUEUE_SETS = (None, None, None, ["mail"], ["imports"], QUEUES)
_PARENTS = ("p0", "p1")
_TENANT_OPTIONS = {
    "weight": (1, 2, 3, 5),
    "cap": (None, 1, 2, 6),
    "interval": (None, None, SECOND, 7 * SECOND),
    "burst": (None, 2, 5),
    "paused": (False, False, True),
    "queue_caps": ({}, {"imports": 3}, {"mail": 1, "imports": 2}),
}
_DOMAIN_OPTIONS = {
    "cap": (1, 3, 50, 50),
    "share": ("starts", "slots"),
    "budget": (32, 33, 64),
    "interval": (None, None, None, SECOND),
    "burst": (None, 4),
    "queue_caps": ({}, {"imports": 1}, {"mail": 2}),
    "paused_queues": ([], [], [], ["mail"]),
    "paused": (False, False, False, False, True),
}


def random_history(witness: Witness, seed: int, *, calls: int, locks: bool = False) -> None:
    """Claim `calls` times among joins, leaves, floods of tenants, edits and a clock that may step back."""
    random = Random(seed)
    scopes = [f"t{n}" for n in range(random.choice((2, 5, 12)))]
    demands = random.choice([(1,), (1, 1, 2, 3), (1, 2, 8), (1, 4, 30)])
    queue_sets = random.choice([(None,), _QUEUE_SETS])
    witness.configure(None, cap=random.choice((2, 50)), share=random.choice(("starts", "slots")))
    parents: dict[str, str | None] = {}
    seconds = 0
    for number in range(calls):
        if seed % 4 == 3 and number % 10 == 0:
            witness.configure(None, lease_recovery="automatic" if number % 30 == 20 else "manual")
        if random.random() < 0.025:
            wake = random.choice((-100, seconds + 2))
            for n in range(random.choice((5, 36, 70))):
                witness.enqueue(f"new{number}-{n}", wake=wake, queue=random.choice(QUEUES))
        for _ in range(random.randrange(4)):
            _write(witness, random, scopes, seconds)
        if random.random() < 0.2:
            scope = random.choice(scopes)
            parents[scope] = random.choice([each for each in (None, *_PARENTS) if each != parents.get(scope)])
            witness.regroup(scope, parents[scope])
        rows = witness.rows()
        claimed = [row.id for row in rows if row.claimed_at]
        gone = [row.id for row in rows if random.random() < (0.4 if row.claimed_at else 0.03)]
        if claimed and random.random() < 0.2:
            witness.release(random.choice(claimed))
        witness.remove(*gone)
        seconds += random.choice((-1, 0, 0, 1, 1, 2, 3, 3, 40))
        is_locking = locks and random.random() < 0.4
        witness.claim(
            random.choice(demands),
            seconds=seconds,
            queues=random.choice(queue_sets),
            reserve=random.choice((0, 0, 1)),
            locked_runs=[row.id for row in rows if is_locking and random.random() < 0.15],
            locked_scopes=[scope for scope in (*scopes, *_PARENTS) if is_locking and random.random() < 0.15],
        )


def _write(witness: Witness, random: Random, scopes: list[str], seconds: int) -> None:
    kind, scope = random.random(), random.choice([*scopes, *_PARENTS])
    if kind < 0.7:
        witness.enqueue(
            scope,
            random.choice((1, 2, 6, 14)),
            wake=random.choice((-100, -100, seconds + 3)),
            queue=random.choice(QUEUES),
            attempts=random.choice((0, 0, 0, 0, 4, 5)),
        )
    else:
        scope, options = (scope, _TENANT_OPTIONS) if kind < 0.9 else (None, _DOMAIN_OPTIONS)
        name = random.choice(list(options))
        witness.configure(scope, **{name: random.choice(options[name])})


def backlog(witness: Witness, demand: int = 1, calls: int = 8) -> None:
    for scope in "abc":
        witness.enqueue(scope, 30)
    for _ in range(calls):
        witness.claim(demand)


def wide_backlog(witness: Witness) -> None:
    backlog(witness, demand=2)


def weights(witness: Witness) -> None:
    witness.configure("a", weight=3)
    backlog(witness)


def newcomers(witness: Witness) -> None:
    witness.enqueue("old", 5)
    for n in range(40):
        witness.enqueue(f"new{n}")
        witness.claim()


def group(witness: Witness) -> None:
    for scope in "ab":
        witness.regroup(scope, "parent")
    backlog(witness)


def loans(witness: Witness) -> None:
    witness.configure(None, share="slots")
    backlog(witness, demand=5, calls=1)
    witness.enqueue("late", 5)
    witness.claim(2)


def queue_sets(witness: Witness) -> None:
    for scope, queue in zip("abc", ("mail", "mail", "imports"), strict=True):
        witness.enqueue(scope, 8, queue=queue)
    for queue in QUEUES * 4:
        witness.claim(queues=[queue])


def group_in_queue_sets(witness: Witness) -> None:
    for scope in "ab":
        witness.regroup(scope, "parent")
        witness.enqueue(scope, 8, queue="mail")
    witness.enqueue("a", 8, queue="imports")
    for queue in QUEUES * 5:
        witness.claim(queues=[queue])


def timer(witness: Witness) -> None:
    witness.enqueue("later", wake=5)
    witness.enqueue("busy", 8)
    for seconds in range(8):
        witness.claim(seconds=seconds)


def cap(witness: Witness) -> None:
    witness.configure("a", cap=1)
    backlog(witness)


def group_cap(witness: Witness) -> None:
    witness.configure("parent", cap=2)
    group(witness)


def queue_cap(witness: Witness) -> None:
    witness.configure(None, queue_caps={"default": 1})
    backlog(witness)


def own_queue_cap(witness: Witness) -> None:
    witness.configure(None, queue_caps={"default": 9})
    witness.configure("a", queue_caps={"default": 1})
    backlog(witness)


def rate(witness: Witness) -> None:
    witness.configure("a", interval=SECOND, burst=2)
    backlog(witness)


def group_rate(witness: Witness) -> None:
    witness.configure("parent", interval=SECOND, burst=2)
    group(witness)


def pause(witness: Witness) -> None:
    witness.configure("a", paused=True)
    backlog(witness)


def paused_queue(witness: Witness) -> None:
    witness.configure(None, paused_queues=["mail"])
    witness.enqueue("a", queue="mail", wake=-200)
    backlog(witness)


SHORT = (
    backlog, wide_backlog, weights, newcomers, group, loans, queue_sets, group_in_queue_sets, timer, cap,
    group_cap, queue_cap, own_queue_cap, rate, group_rate, pause, paused_queue,
)  # fmt: skip
