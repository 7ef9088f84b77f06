"""Caps of tenants and within a queue, while the caps and the weights are edited."""

from tenantfair import policy
from tests.long.soak.history import crowds, grouped
from tests.long.soak.tenants import QUIET

DEFAULT_CAP = 3
QUEUE_CAPS = {"imports": 1}
SETTINGS = {"DEFAULT_MAX_ACTIVE_RUNS": DEFAULT_CAP, "QUEUE_CAPS": QUEUE_CAPS}


def prepare(soak):
    # A cap cannot be reset for a tenant that the database does not know.
    for tenant in QUIET:
        policy.put_override(tenant, DEFAULT_CAP)


def act_edit(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=0.7):
        if cap := rng.choice([1, 2, 4, None]):
            soak.set("cap", tenant, cap, policy.put_override, tenant, cap)
        else:
            soak.set("cap", tenant, DEFAULT_CAP, policy.reset_override, tenant)
        own = rng.choice([1, 2, None])
        cap = own or QUEUE_CAPS["imports"]
        soak.set("cap", f"imports of {tenant}", cap, policy.configure, tenant, queue_caps={"imports": own})
        weight = rng.randint(1, 4)
        soak.set("weight", tenant, weight, policy.configure, tenant, weight=weight)


def above_cap(history, subject, executions, default):
    """Yield the starts at which more ran than any cap allowed since the last of them was admitted."""
    for one, running in crowds(executions):
        since = max(other.admitted for other in running)
        if len(running) > (cap := max(history.values("cap", subject, since, one.started, default))):
            yield f"{one}: {subject} has {len(running)} running under a cap of {cap}"


def rule_a_cap_holds(history):
    for tenant, executions in grouped(history.executions, lambda one: one.tenant).items():
        yield from above_cap(history, tenant, executions, DEFAULT_CAP)


def rule_a_queue_cap_holds(history):
    capped = [one for one in history.executions if one.queue in QUEUE_CAPS]
    for (tenant, queue), executions in grouped(capped, lambda one: (one.tenant, one.queue)).items():
        yield from above_cap(history, f"{queue} of {tenant}", executions, QUEUE_CAPS[queue])
