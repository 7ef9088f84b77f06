"""Of the runs that a tenant enqueues together, the more urgent are claimed first."""

import time
import uuid
from itertools import permutations

from tenantfair import runs
from tenantfair.compat import task
from tests.long.soak import record
from tests.long.soak.history import grouped
from tests.long.soak.tenants import QUIET


@task(takes_context=True)
def ranked(context, batch, priority):
    with record.execution(context, batch=batch, priority=priority):
        time.sleep(0.1)


def act_enqueue(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=2):
        batch, priorities = uuid.uuid4().hex, rng.sample(range(-100, 101), 5)
        soak.enqueue_many(
            [
                runs.NewRun(task=ranked, args=[batch, each], tenant_id=tenant, priority=each)
                for each in priorities
            ]
        )


def rule_the_urgent_go_first(history):
    for executions in grouped(history.of(ranked), lambda one: one.facts["batch"]).values():
        for one, urgent in permutations(executions, 2):
            was_queued = urgent.is_admission and one.started < urgent.first_claimed
            if was_queued and one.facts["priority"] < urgent.facts["priority"]:
                yield f"{one} went before {urgent}"
