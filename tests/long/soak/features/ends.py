"""Each document's row follows its run through `on_end`. A trigger of the soak's own notes the true ends."""

import time
from itertools import groupby

from tenantfair import runs, task
from tenantfair.db import Database
from tenantfair.exceptions import DoNotRetry
from tenantfair.models import Run
from tests.long.soak import record
from tests.long.soak.history import grouped
from tests.long.soak.tenants import ALIASES, QUIET

WITNESS = """
CREATE TABLE soak_end (run_id uuid, state text, at timestamptz DEFAULT clock_timestamp());
CREATE FUNCTION soak_end() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO soak_end VALUES (NEW.run_id, CASE
        WHEN NEW.status = 'running' THEN 'poisoned'
        WHEN NEW.errors::text ~ 'RunExpired' THEN 'expired'
        ELSE NEW.status
    END);
    RETURN NULL;
END $$;
CREATE TRIGGER soak_end AFTER UPDATE ON tenantfair_run FOR EACH ROW
WHEN (NEW.task_path ~ 'ends.process$'
    AND coalesce(NEW.finished_at, NEW.poisoned_at) <> coalesce(OLD.finished_at, OLD.poisoned_at, 'epoch'))
EXECUTE FUNCTION soak_end();
"""


@task(takes_context=True, retry_backoff=0.5, retry_limit=100)
def mark(context, fails):
    with record.execution(context, of=str(context.ended.run_id), state=context.ended.state):
        # So that the end which follows an operator's retry has a chance to overtake this one.
        if context.ended.state == "failed" and not context.task_result.errors:
            raise ConnectionError


@task(takes_context=True, on_end=mark, priority=50)
def process(context, fails):
    with record.execution(context):
        if fails and not context.task_result.errors:
            raise DoNotRetry
        time.sleep(0.2)  # the work, so that a cancel or a kill can meet a running task


def prepare(soak):
    for alias in ALIASES:
        Database(alias).raw(WITNESS)


def act_upload(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=1.5):
        kinds = [{"args": [True]}, {"args": [False], "expires": 0.001}, *[{"args": [False]}] * 2]
        documents = [runs.NewRun(task=process, tenant_id=tenant, **it) for it in kinds]
        with soak.trying():
            runs.enqueue_many(documents)
        time.sleep(rng.uniform(0, 1))  # so that the retry and the cancel meet runs in any state
        soak.persist(runs.retry_many, tenant_id=tenant, task=process)
        if rng.random() < 0.5:
            cancel(soak, tenant)


def cancel(soak, tenant):
    # Only to tell the other rules which leases may be lost.
    own = Run.objects.filter(scope_key=tenant, task_path=process.module_path).values_list("run_id", flat=True)
    ids = soak.persist(lambda: {str(run) for alias in ALIASES * 2 for run in own.using(alias)})
    with record.during("may cancel", runs=list(ids)):
        soak.persist(runs.cancel_many, tenant_id=tenant, task=process)


def is_settled(soak):
    if soak.count_unfinished() or runs.retry_many(tenant_id=runs.ALL_TENANTS, task=process).matched:
        return False
    is_recorded = any(Database(alias).raw("SELECT 1 FROM tenantfair_absorbed") for alias in ALIASES)
    return not (is_recorded or soak.count_unfinished())


def inspect(soak):
    for alias in ALIASES:
        for run, state, at in Database(alias).raw("TABLE soak_end"):
            record.write("stored end", run=str(run), state=state, at=at.timestamp())


def rule_every_row_ends_in_its_runs_final_state(history):
    """Each stored end has one run of `mark`, and those return in the order of the ends."""
    stored = grouped(history.lines("stored end"), lambda line: line.run)
    told = grouped(
        (one for one in history.of(mark) if one.outcome == "returned"), lambda one: one.facts["of"]
    )
    for run in {*stored, *told}:
        # A run that has lost its worker may be repeated.
        heard = [state for (_, state), _ in groupby((one.run, one.facts["state"]) for one in told[run])]
        if heard != (ends := [line.state for line in stored[run]]):
            yield f"{run} ended as {ends}, and its row was set to {heard}"
