"""Tenants join and leave a group on their database, whose cap is edited."""

import math

from tenantfair import policy
from tests.long.soak.features.caps import above_cap
from tests.long.soak.tenants import PARENTS, SETTLED, home


def act_regroup(soak, rng):
    for tenant in soak.rounds(rng, SETTLED, pause=1):
        group, cap = PARENTS[home(tenant)], rng.choice([2, 3, 5])
        soak.set("cap", group, cap, policy.put_override, group, cap)
        parent = rng.choice([group, group, None])
        soak.set("parent", tenant, parent, policy.configure, tenant, parent=parent)


def rule_a_groups_cap_holds(history):
    for parent in PARENTS.values():
        members = [
            one
            for one in history.executions
            if history.values("parent", one.tenant, one.admitted, one.held_until) == {parent}
        ]
        yield from above_cap(history, parent, members, math.inf)
