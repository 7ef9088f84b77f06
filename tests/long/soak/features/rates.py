"""Tenants have rates, which are edited."""

import math

from tenantfair import policy
from tests.long.soak.history import grouped
from tests.long.soak.tenants import MOVING, SETTLED

BURST = 2
# Claims are timed in microseconds, which a float of the epoch does not keep exactly.
ROUNDING = 1e-3


def act_edit(soak, rng):
    for tenant in soak.rounds(rng, [SETTLED[0], *MOVING], pause=2):
        rate = rng.choice([5, 10, 20])
        soak.set("rate", tenant, rate, policy.configure, tenant, rate=f"{rate}/s", burst=BURST)


def rule_a_rate_holds(history):
    """Replay the bucket, which counts as full after an edit."""
    admissions = [one for one in history.executions if one.is_admission]
    for tenant, executions in grouped(admissions, lambda one: one.tenant).items():
        tokens, since = BURST, -math.inf
        for one in executions:
            rate, *others = history.values("rate", tenant, since, one.started)
            if others or rate is None:
                tokens = BURST
            elif (tokens := min(BURST, tokens + (one.claimed - since) * rate) - 1) < -ROUNDING:
                yield f"{one}: {-tokens:.2f} tokens short at {rate}/s"
                tokens = 0
            since = one.claimed
