"""Tasks report their progress, and callers watch it and wait for the end."""

import time
import uuid
from contextlib import suppress
from datetime import timedelta

from django.db import transaction

from tenantfair import runs
from tenantfair.compat import task
from tenantfair.exceptions import RunNotFound, WaitTimeout
from tests.long.soak import record
from tests.long.soak.tenants import QUIET

STEPS = 5
POLLS = 20


# Urgent, so that it runs while it is watched. It has two attempts, each with a label of its own.
@task(takes_context=True, priority=50)
def reporting(context):
    label = uuid.uuid4().hex
    with record.execution(context, label=label):
        with transaction.atomic(context.running.using):
            for done in range(STEPS):
                context.progress(done, STEPS, message=label)
                time.sleep(0.25)
        if not context.state:
            context.snooze(delay=timedelta(0), state=True)


def look(run, tenant):
    with record.during("status", run=run) as facts:
        status = runs.status(run, tenant_id=tenant)
        facts |= {"state": status.state, "label": status.message}
    with suppress(RunNotFound):
        runs.status(run, tenant_id="stranger")
        record.write("found by a stranger", run=run)


def act_watch(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=0.5):
        if not soak.enqueue(reporting, tenant, run_id=(run := str(uuid.uuid4()))):
            continue
        # Retention may delete the run between two polls.
        with suppress(RunNotFound):
            for _ in range(POLLS):
                with soak.trying(), suppress(WaitTimeout):
                    look(run, tenant)
                    record.write("waited", run=run, state=runs.wait(run, timeout=0.2).state)
                    break


def rule_progress_is_that_of_its_run(history):
    for line in history.lines("status"):
        # A run keeps what an earlier attempt has reported.
        labels = {one.facts["label"] for one in history.runs.get(line.run, []) if one.started < line.at}
        if line.label and line.label not in labels:
            yield f"{line.run} showed progress that it had not reported at {line.at:.3f}"


def rule_a_status_is_for_its_tenant(history):
    for line in history.lines("found by a stranger"):
        yield f"another tenant has found {line.run}"


def rule_a_wait_ends_after_its_run(history):
    for line in history.lines("waited"):
        executions = history.runs.get(line.run, [])
        has_returned = any(one.outcome == "returned" and one.ended < line.at for one in executions)
        if not (has_returned or line.state in {"failed", "cancelled", "poisoned"}):
            yield f"the wait for {line.run} ended at {line.at:.3f} with the state {line.state}"
