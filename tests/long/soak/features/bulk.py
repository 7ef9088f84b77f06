"""Runs are cancelled and retried in bulk."""

import time

from tenantfair import runs
from tenantfair.compat import task
from tenantfair.exceptions import DoNotRetry
from tenantfair.models import Run
from tests.long.soak import record
from tests.long.soak.tenants import ALIASES, QUIET


# Urgent, so that a cancel meets running ones too.
@task(takes_context=True, priority=50)
def unwanted(context):
    with record.execution(context):
        time.sleep(0.3)


@task(takes_context=True)
def broken_once(context):
    has_failed = bool(context.task_result.errors)
    with record.execution(context, has_failed=has_failed):
        if not has_failed:
            raise DoNotRetry


def cancel(soak, tenant):
    while soak.persist(runs.cancel_many, tenant_id=tenant, task=unwanted).locked:
        time.sleep(0.2)


def retry(soak, tenant):
    with record.during("retry", tenant=tenant):
        soak.persist(runs.retry_many, tenant_id=tenant, task=broken_once)


def act_cancel(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=1.5):
        ids = soak.enqueue_many([runs.NewRun(task=unwanted, tenant_id=tenant)] * 12)
        time.sleep(rng.uniform(0, 1))
        with record.during("cancel", runs=ids):
            cancel(soak, tenant)


def act_retry(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=1):
        retry(soak, tenant)
        soak.enqueue(broken_once, tenant)


def is_settled(soak):
    left = [
        row
        for alias in ALIASES
        for row in Run.objects.using(alias)
        .filter(task_path=broken_once.module_path)
        .exclude(status="completed")
    ]
    for tenant in {row.tenant_id for row in left if row.status == "failed"}:
        retry(soak, tenant)
    return not left


def rule_a_cancelled_run_stays_cancelled(history):
    for line in history.lines("cancel"):
        for run in line.runs:
            yield from (f"{one} was cancelled" for one in history.runs.get(run, []) if one.claimed > line.at)


def rule_a_failed_run_waits_for_its_retry(history):
    for one in history.of(broken_once):
        if one.facts["has_failed"] and not any(
            line.at > one.first_claimed and line.began < one.started
            for line in history.lines("retry", tenant=one.tenant)
        ):
            yield f"{one} was not retried"
