"""Two streams of transactions enqueue the same keys of a debounced task, also during its calls."""

import time

from django.db import transaction

from tenantfair import runs
from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.soak import record
from tests.long.soak.history import crowds, grouped
from tests.long.soak.tenants import MOVING, SETTLED


@task_options(unique_key=lambda key: key, debounce=0.3)
@task(takes_context=True, priority=100)
def debounced(context, key):
    with record.execution(context, key=key):
        time.sleep(0.3)  # so that enqueues commit during the call


def act_enqueue(soak, rng):
    for tenant in soak.rounds(rng, [SETTLED[1], *MOVING], pause=0.15):
        # The key changes, so that a later call cannot stand in for a missing one.
        key = int(time.time() / 2)
        with soak.trying():
            with transaction.atomic("default"), transaction.atomic("east"):
                runs.enqueue(debounced, args=[key], tenant_id=tenant)
                time.sleep(rng.choice([0, 0, 0.1, 0.5]))  # so that some commit after the run has started
                committing = time.time()
            record.write("debounced", tenant=tenant, key=key, committing=committing)


act_enqueue_too = act_enqueue


def is_settled(soak):
    """Wait for the follow-ups, which are no runs yet."""
    return not soak.count_unfinished() and not any(rule_a_call_follows_each_commit(soak.history()))


def by_key(history):
    return grouped(history.of(debounced), lambda one: (one.tenant, one.facts["key"]))


def rule_debounced_calls_do_not_overlap(history):
    for executions in by_key(history).values():
        for one, running in crowds(executions):
            if len(running) > 1:
                yield f"{one} ran beside {running[0]}"


def rule_a_call_follows_each_commit(history):
    executions = by_key(history)
    for line in history.lines("debounced"):
        later = [one for one in executions[line.tenant, line.key] if one.started > line.committing]
        if not any(one.outcome == "returned" for one in later):
            yield f"no call of {line.key} of {line.tenant} follows the commit at {line.committing:.3f}"
