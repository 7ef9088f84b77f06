"""tenantfair with the tasks of `payloads`, in the form that its settings are for."""

import asyncio
import json
import os
import random
import time

from celery import Celery

from tests.benchmarks.adapters import record
from tests.benchmarks.adapters.ours import Run, WorkerStatus, install, policy, task, work  # noqa: F401

# isort: split
from tenantfair.tenants import tenant

SETTINGS = json.loads(os.environ["BENCH_SETTINGS"])
IS_POOL = "POOL" in SETTINGS or "CELERY" in SETTINGS
# About as many rows make a MiB of JSON.
ROWS_PER_MIB = 13_500

app = Celery(broker="tenantfair://", backend="tenantfair://")


def rows(mebibytes):
    chance = random.Random(0)
    return [
        {"id": number, "name": f"customer {chance.getrandbits(64):016x}", "amount": number / 4}
        for number in range(round(mebibytes * ROWS_PER_MIB))
    ]


def handle(given=None, mebibytes=0, enqueued_at=0):
    if enqueued_at:
        record(enqueued_at)
    return rows(mebibytes)


celery_task = app.task(name="handle")(handle)


@task
def plain(*args):
    return handle(*args)


@task
async def coroutine(given=None, mebibytes=0, enqueued_at=0):
    # Building the rows is the task's own work, which must not block the loop.
    return await asyncio.to_thread(handle, given, mebibytes) if mebibytes else handle(given, 0, enqueued_at)


def _send(tenant_id, *args):
    with tenant(tenant_id):
        if "CELERY" in SETTINGS:
            celery_task.delay(*args)
        else:
            (coroutine if "EVENT_LOOP" in SETTINGS else plain).enqueue(*args)


def enqueue_large(where, sizes):
    """Enqueue runs of the paused tenant, with so many MiB each in their arguments or their results."""
    policy.pause("large")
    most = rows(max(sizes))
    for size in sizes:
        _send("large", *([most[: round(size * ROWS_PER_MIB)]] if where == "arguments" else [None, size]))


def resume():
    policy.resume("large")


def enqueue_quiet(tenant_id="quiet"):
    _send(tenant_id, None, 0, time.time())


def is_whole():
    """Return whether all threads or processes of the worker are free to claim."""
    return WorkerStatus.objects.claiming().filter(busy=0).count() >= (1 if IS_POOL else 2)


def count_large():
    """Return how many large runs are unfinished, and how many have completed at their first start."""
    large = Run.objects.filter(scope_key="large")
    completed = large.filter(status="completed", worker_ids__1__isnull=True)
    return large.filter(finished_at=None, poisoned_at=None).count(), completed.count()
