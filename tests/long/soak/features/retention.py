"""Workers prune the runs that are completed or cancelled. The rules of delivery miss a failed one."""

from tenantfair.models import Batch, Run
from tenantfair.runs.upkeep.pruning import HAS_NO_RUNS
from tests.long.soak import record
from tests.long.soak.tenants import ALIASES

RETENTION = {"completed": "2s", "cancelled": "2s"}
SETTINGS = {"RETENTION": RETENTION}


def is_settled(soak):
    retryable = Batch.objects.filter(failed__gt=0, cancelled_at=None).values("pk")
    old = (
        Run.objects.filter(status__in=RETENTION).exclude(batch_id__in=retryable),
        Batch.objects.filter(HAS_NO_RUNS),
    )
    return not any(rows.using(alias).exists() for rows in old for alias in ALIASES)


def inspect(soak):
    for alias in ALIASES:
        for batch in Batch.objects.using(alias).filter(HAS_NO_RUNS):
            record.write("bare batch", batch=str(batch.pk), database=alias)


def rule_a_batch_goes_with_its_last_run(history):
    for line in history.lines("bare batch"):
        yield f"{line.batch} has no runs and was kept on {line.database}"


def rule_old_runs_are_pruned(history):
    retryable = {line.batch for line in history.lines("left") if line.batch and line.state == "failed"}
    for line in history.lines("left"):
        if line.state in RETENTION and line.batch not in retryable:
            yield f"{line.run} is {line.state} and was kept"
