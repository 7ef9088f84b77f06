"""Runs with serial keys are enqueued for tenants that move and for some that stay."""

import time

from tenantfair import runs
from tenantfair.compat import task
from tests.long.soak import record
from tests.long.soak.history import crowds, grouped
from tests.long.soak.tenants import MOVING, QUIET


@task(takes_context=True)
def in_order(context, key, round_number, place):
    with record.execution(context, key=key, round_number=round_number, place=place):
        time.sleep(0.1)  # the task's work, long enough for an overlap to show
        if place == 1 and not context.state:
            context.snooze(delay="0.2s", state=True)


def act_enqueue(soak, rng):
    for number, tenant in enumerate(soak.rounds(rng, sorted({*QUIET, *MOVING}), pause=0.7)):
        key = rng.choice("ab")
        options = {"task": in_order, "tenant_id": tenant, "serial_key": key}
        soak.enqueue_many(
            [runs.NewRun(args=[key, number, place], priority=place, **options) for place in range(3)]
        )


def by_key(history):
    return grouped(history.of(in_order), lambda one: (one.tenant, one.facts["key"])).values()


def rule_a_serial_key_runs_once_at_a_time(history):
    for executions in by_key(history):
        for one, running in crowds(executions):
            if len(running) > 1:
                yield f"{one} ran beside {running[0]}"


def rule_a_serial_key_keeps_its_order(history):
    """A moving tenant's rounds may be written to different databases, so only each round has an order."""
    for executions in by_key(history):
        for one in executions:
            for other in executions:
                first, second = ((each.facts["round_number"], each.facts["place"]) for each in (one, other))
                is_promised = one.tenant not in MOVING or first[0] == second[0]
                if is_promised and first < second and other.started < one.claimed:
                    yield f"{other} overtook {one}"
