"""Batches go through their stages, fail, or are cancelled.

Every run is given its id, and is recorded as enqueued if it must run. The rules of delivery miss a lost one.
"""

import time
import uuid
from contextlib import suppress

from tenantfair import runs
from tenantfair.compat import task
from tenantfair.exceptions import BatchNotFound, DoNotRetry
from tests.long.soak import record
from tests.long.soak.history import grouped
from tests.long.soak.tenants import QUIET

PLANS = ("completes", "completes", "fails", "allows failures", "is cancelled")


# Urgent, so that the stages do not wait for the tenant's backlog in turn.
@task(takes_context=True, priority=40)
def staged(context, name, *, after, fails=False):
    """`after` says by run how an execution must have ended before this one starts."""
    with record.execution(context, name=name, after=after):
        time.sleep(0.1)  # the work, which a disturbance can hit
        results = {run.result for run in runs.batch_runs(context.batch_id)} if after else set()
        if fails or not results >= {run for run, outcome in after.items() if outcome == "returned"}:
            raise DoNotRetry
        return name


def new_run(tenant, after=(), *, fails=False, must_return=False):
    run = str(uuid.uuid4())
    outcomes = {
        each.run_id: "raised" if each.kwargs["fails"] and not must_return else "returned" for each in after
    }
    kwargs = {"after": outcomes, "fails": fails}
    return runs.NewRun(task=staged, args=[run], kwargs=kwargs, tenant_id=tenant, run_id=run)


def enqueue(soak, rng, tenant, plan):
    """Enqueue a batch. Return its id and those of its runs, if that was acknowledged."""
    members = [new_run(tenant) for _ in range(rng.randint(1, 4))]
    if plan in ("fails", "allows failures"):
        members.append(new_run(tenant, fails=True))
        record.write("doomed", run=members[-1].run_id, state="failed", error="DoNotRetry")
    allows_failures = plan == "allows failures"
    first = [new_run(tenant, members, must_return=not allows_failures) for _ in range(2)]
    last, report = new_run(tenant, first), new_run(tenant, members)
    expected = [*members, report] if plan == "fails" else [*members, *first, last]
    with soak.trying():
        batch = runs.enqueue_batch(
            members, then=[first, last], on_failure=report, allow_failures=allows_failures
        )
        for new in expected:
            record.write("enqueued", run=new.run_id, tenant=tenant, task=staged.name)
        record.write("not to run", run=(last if plan == "fails" else report).run_id)
        return batch, [new.run_id for new in expected]
    return None, []


def act_enqueue(soak, rng):
    for plan in soak.rounds(rng, PLANS, pause=1):
        batch, ids = enqueue(soak, rng, rng.choice(QUIET), plan)
        if batch and plan == "is cancelled":
            time.sleep(rng.uniform(0, 1))  # so that cancels meet different stages
            # It may have completed and been pruned.
            with record.during("cancel", runs=ids), suppress(BatchNotFound):
                while soak.persist(runs.cancel_batch, batch).locked:
                    time.sleep(0.2)  # between tries, while a run is locked


def rule_a_stage_follows_the_members_before_it(history):
    for one in history.of(staged):
        for run, outcome in one.facts["after"].items():
            earlier = history.runs.get(run, [])
            if not any(other.outcome == outcome and other.ended <= one.started for other in earlier):
                yield f"{one} came before {run} had {outcome}"


def rule_a_stage_is_inserted_once(history):
    for name, executions in grouped(history.of(staged), lambda one: one.facts["name"]).items():
        if len(inserted := {one.run for one in executions}) > 1:
            yield f"{name} ran as {', '.join(sorted(inserted))}"


def rule_a_batch_completes_or_reports_a_failure_but_not_both(history):
    for line in history.lines("not to run"):
        yield from map(str, history.runs.get(line.run, []))
