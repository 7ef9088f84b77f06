"""Every acknowledged run ends as its task decides, and repeats only after a disturbance."""

import time
import uuid

from django.db import transaction

from tenantfair import doctor, runs
from tenantfair.compat import task
from tenantfair.models import Run
from tests.long.soak import record
from tests.long.soak.tenants import ALIASES, QUIET

SETTINGS = {"DATABASE_FOR_TENANT": "tests.long.soak.tenants.database_for", "POLL_INTERVAL": 0.5}


@task(takes_context=True)
def work(context, seconds):
    with record.execution(context):
        time.sleep(seconds)


def act_enqueue(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=0.5):
        queue, seconds = rng.choice(["default", "default", "imports"]), rng.uniform(0.05, 0.4)
        soak.enqueue(work, tenant, rng.uniform(0.5, 2))
        new = runs.NewRun(task=work, args=[seconds], tenant_id=tenant, queue_name=queue)
        soak.enqueue_many([new] * rng.randint(1, 7))


def act_roll_back(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=2):
        run = uuid.uuid4()
        record.write("rolled back", run=str(run))
        with soak.trying(), transaction.atomic("default"), transaction.atomic("east"):
            runs.enqueue(work, args=[0], tenant_id=tenant, run_id=run)
            for alias in ALIASES:
                transaction.set_rollback(True, alias)


def is_settled(soak):
    return not soak.count_unfinished()


def inspect(soak):
    for alias in ALIASES:
        for row in Run.objects.using(alias):
            error = row.errors[-1]["exception_class_path"].rpartition(".")[2] if row.errors else None
            name, state = row.task_path.rpartition(".")[2], runs.state_of(row)
            record.write(
                "left",
                run=str(row.run_id),
                tenant=row.tenant_id,
                task=name,
                state=state,
                error=error,
                batch=row.batch_id and str(row.batch_id),
            )
        for finding in doctor.examine(alias).findings:
            record.write("finding", database=alias, id=finding.id, examples=finding.examples)


def rule_no_run_is_lost(history):
    accounted_for = {one.run for one in history.executions if one.outcome == "returned"}
    accounted_for |= {line.run for line in history.lines("left") if line.state in ("failed", "poisoned")}
    for line in history.lines("enqueued"):
        if line.run not in accounted_for and line.run not in history.cancels:
            yield f"{line.task} {line.run} of {line.tenant} never ran to its end"


def rule_only_doomed_runs_fail(history):
    doomed = {line.run for line in history.lines("doomed")}
    for line in history.lines("left"):
        if line.state in ("failed", "poisoned") and line.run not in doomed:
            yield f"{line.task} {line.run} of {line.tenant} is {line.state}: {line.error}"


def rule_doomed_runs_end_as_foretold(history):
    left = {line.run: line for line in history.lines("left")}
    acknowledged = {line.run for line in history.lines("enqueued")}
    for line in history.lines("doomed"):
        found = left.get(line.run)
        if found is None and line.run not in acknowledged:
            continue
        if found is None or (found.state, found.error) != (line.state, line.error):
            yield f"{line.run} should be {line.state} with {line.error}, and is {found}"


def rule_a_rollback_leaves_no_run(history):
    for line in history.lines("rolled back"):
        yield from map(str, history.runs.get(line.run, []))


def rule_a_repeat_has_a_cause(history):
    for one, repeat in history.successions():
        is_repeat = one.outcome in (None, "returned") or one.ended > repeat.started
        if is_repeat and not history.causes(one, repeat):
            yield f"{one} ({one.outcome or 'cut off'}) started again at {repeat.started:.3f}"


def rule_everything_drains(history):
    for line in history.lines("left"):
        if line.state not in ("completed", "cancelled", "failed", "poisoned"):
            yield f"{line.task} {line.run} of {line.tenant} is {line.state}"


def rule_the_doctor_finds_nothing(history):
    for line in history.lines("finding"):
        yield f"{line.id} on {line.database}: {line.examples}"


def rule_no_call_fails_unexpectedly(history):
    for line in history.lines("error"):
        yield f"{line.actor}: {line.text}"
