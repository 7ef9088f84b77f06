"""One queue has a cap and a rate for all tenants of a database. It is edited, and paused for a time."""

import math

from tenantfair import policy, runs
from tests.long.soak.features.delivery import work
from tests.long.soak.features.rates import ROUNDING
from tests.long.soak.history import crowds, grouped
from tests.long.soak.tenants import QUIET

QUEUE, CAP, RATE, BURST = "service", 2, 4, 2
SETTINGS = {"QUEUE_LIMITS": {QUEUE: {"cap": CAP, "rate": f"{RATE}/s", "burst": BURST}}}


def act_enqueue(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=1.5):
        new = runs.NewRun(task=work, args=[rng.choice([0, 0.6])], tenant_id=tenant, queue_name=QUEUE)
        soak.enqueue_many([new] * rng.randint(1, 6))


def act_edit(soak, rng):
    for cap in soak.rounds(rng, [1, 2, 3], pause=5):
        soak.set("shared cap", QUEUE, cap, policy.limit_queue, QUEUE, cap=cap)
        soak.persist(policy.pause_queue, QUEUE, until="0.5s")


def by_database(history):
    return grouped(
        (one for one in history.executions if one.queue == QUEUE), lambda one: one.database
    ).values()


def rule_a_shared_cap_holds(history):
    for executions in by_database(history):
        for one, running in crowds(executions):
            since = max(other.claimed for other in running)
            if len(running) > (cap := max(history.values("shared cap", QUEUE, since, one.started, CAP))):
                yield f"{one}: {len(running)} running under a cap of {cap}"


def rule_a_shared_rate_holds(history):
    for executions in by_database(history):
        tokens, since = BURST, -math.inf
        for one in executions:
            tokens, since = min(BURST, tokens + (one.claimed - since) * RATE) - 1, one.claimed
            if tokens < -ROUNDING:
                yield f"{one}: {-tokens:.2f} tokens short"
                tokens = 0
