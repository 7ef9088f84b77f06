"""Runs and shortcuts for the tests of batches."""

from __future__ import annotations

from tenantfair import runs
from tenantfair.compat import task
from tenantfair.exceptions import DoNotRetry
from tenantfair.models import Run
from tenantfair.runs import NewRun
from tests.support.tasks import echo

ERROR = {"exception_class_path": "builtins.ValueError", "traceback": ""}
BROKEN = set()


@task
def fragile(name):
    if name in BROKEN:
        raise DoNotRetry(name)
    return name


@task(takes_context=True)
def collect(context, stage=0):
    return [run.result for run in runs.batch_runs(context.batch_id, stage=stage)]


@task(takes_context=True)
def spread(context, *names):
    runs.enqueue_many(map(named, names), batch_id=context.batch_id)


@task(takes_context=True)
def own_batch(context):
    return context.batch_id and str(context.batch_id)


@task(takes_context=True)
async def own_batch_async(context):
    return str(context.batch_id)


def named(name, **options):
    """Return a run whose first argument names it."""
    return NewRun(task=echo, args=[name], **options)


def batch_of(*names, tenant_id="acme", **options):
    """Enqueue a batch that is followed by the run `next`, or else by `report`."""
    options = {"then": [named("next")], "on_failure": named("report")} | options
    return runs.enqueue_batch(map(named, names), tenant_id=tenant_id, **options)


def names(**filters):
    """Return the names of the runs that exist, in the order of their insertion."""
    return [args[0] for args in Run.objects.filter(**filters).order_by("pk").values_list("args", flat=True)]


def row(name):
    return Run.objects.get(args__0=name)


def facts(batch_id):
    """Return the state, the stage, and how many members are unfinished, completed, failed and cancelled."""
    batch = runs.get_batch(batch_id)
    assert batch.total == batch.unfinished + batch.completed + batch.failed + batch.cancelled
    return batch.state, batch.stage, batch.unfinished, batch.completed, batch.failed, batch.cancelled
