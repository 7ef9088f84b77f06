"""Tenants with a backlog quota enqueue more than it holds. Each has one producer, so none can pass it."""

import time
import uuid

from tenantfair import policy, runs
from tenantfair.exceptions import BacklogFull
from tests.long.soak import record
from tests.long.soak.features.delivery import work
from tests.long.soak.history import grouped
from tests.long.soak.tenants import ALIASES

QUOTA = 3
LIMITED = tuple(f"{alias}-limited" for alias in ALIASES)


def act_flood(soak, rng):
    for tenant in LIMITED:
        soak.persist(policy.configure, tenant, max_backlog=QUOTA)
    for tenant in soak.rounds(rng, LIMITED, pause=1):
        for size in (rng.randint(2, QUOTA + 1), 1, 1, 1):
            offer(soak, tenant, [uuid.uuid4() for _ in range(size)])
            time.sleep(rng.uniform(0, 0.1))  # so that some offers find room and others none


def offer(soak, tenant, ids):
    try:
        if len(ids) == 1:
            soak.enqueue(work, tenant, 0.2, run_id=ids[0])
        else:
            soak.enqueue_many(
                [runs.NewRun(task=work, args=[0.2], tenant_id=tenant, run_id=each) for each in ids]
            )
    except BacklogFull:
        # Another rule demands that these never start.
        for run_id in ids:
            record.write("rolled back", run=str(run_id))


def rule_a_quota_holds(history):
    """A run is certainly unfinished from its acknowledged enqueue until an execution first returns.

    An execution that has lost its lease may end much later. These runs are never cancelled and never expire.
    """
    finishable = {
        run: min((one.ended for one in executions if one.outcome == "returned"), default=0)
        for run, executions in history.runs.items()
    }
    accepted = grouped(history.lines("enqueued"), lambda line: line.tenant)
    for tenant in LIMITED:
        unfinished = []
        for line in accepted[tenant]:
            unfinished = [run for run in (*unfinished, line.run) if finishable.get(run, 0) > line.at]
            if len(unfinished) > QUOTA:
                yield f"{tenant} had {len(unfinished)} unfinished runs after the enqueue of {line.run}"
