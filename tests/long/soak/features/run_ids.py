"""The id of a run that has finished stays used, wherever its tenant has moved since."""

import uuid
from contextlib import suppress

from tenantfair import runs
from tenantfair.compat import task
from tenantfair.exceptions import DoNotRetry, RunExists
from tests.long.soak import record
from tests.long.soak.tenants import MOVING


@task(takes_context=True, priority=50)
def kept(context):
    """Fail, so that the run is not pruned."""
    with record.execution(context):
        raise DoNotRetry


def act_enqueue_again(soak, rng):
    used = []
    for tenant in soak.rounds(rng, MOVING, pause=0.5):
        run = uuid.uuid4()
        if soak.enqueue(kept, tenant, run_id=run, ends=("failed", "DoNotRetry")):
            used.append((tenant, run))
        for owner, run in rng.sample(used, min(3, len(used))):
            with soak.trying(), suppress(RunExists):
                runs.enqueue(kept, tenant_id=owner, run_id=run)
                record.write("id used again", run=str(run), tenant=owner)


def rule_an_id_is_used_once(history):
    for line in history.lines("id used again"):
        yield f"{line.run} of {line.tenant} was accepted again at {line.at:.3f}"
