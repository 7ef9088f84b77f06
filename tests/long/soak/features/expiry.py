"""Runs have an expiry that has passed, comes before they are due, or may come after their start."""

import time
from datetime import UTC, datetime, timedelta

from tenantfair import runs
from tenantfair.compat import task
from tests.long.soak import record
from tests.long.soak.tenants import QUIET


# Urgent, so that claims meet late runs before the sweep does.
@task(takes_context=True, priority=100)
def perishable(context, deadline, is_hopeless):
    with record.execution(context, is_hopeless=is_hopeless):
        if time.time() < deadline:
            context.snooze(until=datetime.fromtimestamp(deadline + 0.1, UTC))


def new_run(tenant, *, expires_in, due_in=0):
    deadline = time.time() + expires_in
    return runs.NewRun(
        task=perishable,
        args=[deadline, expires_in <= due_in],
        tenant_id=tenant,
        run_after=timedelta(seconds=due_in),
        expires=datetime.fromtimestamp(deadline, UTC),
    )


def act_enqueue(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=1):
        late = [new_run(tenant, expires_in=0)] * 3
        # Only the sweep can end this one, and the soak waits for that.
        never_due = new_run(tenant, expires_in=1, due_in=86_400)
        with soak.trying():
            runs.enqueue_many([*late, never_due, new_run(tenant, expires_in=rng.uniform(0.1, 6))])


def rule_a_late_run_is_not_called(history):
    for one in history.of(perishable):
        if one.facts["is_hopeless"]:
            yield f"{one} was called after its expiry"


def rule_a_run_that_has_started_does_not_expire(history):
    for one in history.of(perishable):
        if not any(other.outcome == "returned" for other in history.runs[one.run]):
            yield f"{one} never ran to its end"
