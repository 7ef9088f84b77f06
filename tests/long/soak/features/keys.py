"""Runs with unique keys are enqueued in transactions that stay open for a while."""

import time
from datetime import timedelta

from django.db import transaction

from tenantfair import runs
from tenantfair.compat import task
from tests.long.soak import record
from tests.long.soak.history import crowds, grouped
from tests.long.soak.tenants import QUIET


# Urgent, so that it can start while a transaction is open and not only after its tenant's backlog.
@task(takes_context=True, priority=100)
def keyed(context, key):
    with record.execution(context, key=key):
        time.sleep(0.3)


def enqueue(soak, tenant, key, *, delay=0, open_for=0):
    with soak.trying():
        with transaction.atomic("default"), transaction.atomic("east"):
            due = timedelta(seconds=delay)
            run = str(runs.enqueue(keyed, args=[key], tenant_id=tenant, unique_key=key, run_after=due))
            returned = time.time()
            time.sleep(open_for)
            times = {"returned": returned, "committing": time.time()}
        record.write("enqueued", run=run, tenant=tenant, task=keyed.name, key=key, **times)


def act_enqueue(soak, rng):
    # A new key each time, so that the start of a later round cannot stand in for a missing one.
    for key, tenant in enumerate(soak.rounds(rng, QUIET, pause=0.2)):
        enqueue(soak, tenant, key, delay=rng.choice([0, 0.3]))
        time.sleep(rng.uniform(0, 0.2))
        enqueue(soak, tenant, key, open_for=rng.choice([0, 0.3, 1]))


def is_settled(soak):
    """Wait for the follow-ups, which are no runs yet."""
    if soak.count_unfinished():
        return False
    return not any(rule_an_absorbed_enqueue_is_followed_by_a_start(soak.history()))


def by_key(history):
    return grouped(history.of(keyed), lambda one: (one.tenant, one.facts["key"]))


def rule_a_key_runs_once_at_a_time(history):
    for executions in by_key(history).values():
        for one, running in crowds(executions):
            if len(running) > 1:
                yield f"{one} ran beside {running[0]}"


def rule_an_absorbed_enqueue_is_followed_by_a_start(history):
    """Only a run that has started may absorb an enqueue without one."""
    executions = by_key(history)
    for line in history.lines("enqueued", task=keyed.name):
        had_started = any(one.first_claimed < line.returned for one in history.runs.get(line.run, []))
        later = [one for one in executions[line.tenant, line.key] if one.started > line.committing]
        if not had_started and not later:
            yield f"no start of {line.run} of {line.tenant} follows the commit at {line.committing:.3f}"
