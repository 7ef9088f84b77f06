"""The ways in which thousands of tenants get a report at once, in the queue `slow` unless one is named."""

import time
from datetime import timedelta

from celery import Celery, group
from django.db import transaction
from django.db.models.functions import Now
from django.utils import timezone

from tests.benchmarks.adapters import timed
from tests.benchmarks.adapters.ours import claim_all, install, is_whole, noop, sleeping, work  # noqa: F401

# isort: split
from tenantfair import policy, runs
from tenantfair.models import Partition, Run

app = Celery(broker="tenantfair://")


@app.task
def report(tenant):
    time.sleep(0.5)  # the report's work


def tenant_of(name, args, kwargs):
    return args[0]


def enqueue_mail(tenant):
    runs.enqueue(noop, args=[time.time()], tenant_id=tenant, priority=10)


def enqueue_reports(tenants, queue="slow", **options):
    runs.enqueue_many(
        runs.NewRun(task=sleeping, args=[0.5], tenant_id=number, queue_name=queue, priority=-10, **options)
        for number in range(tenants)
    )


def time_commit(tenants):
    with transaction.atomic():
        enqueue_reports(tenants)
        began = time.perf_counter()
    return 1000 * (time.perf_counter() - began)


def stage(way, tenants):
    """Do what comes before the reports are due."""
    policy.synchronize()
    size = {"groups of two": 2, "one group": tenants}.get(way)
    Partition.objects.bulk_create(
        Partition(
            scope_key=number, group_key=size and number - number % size, paused=way == "tenants' pauses"
        )
        for number in range(tenants)
    )
    if way == "a queue's pause":
        policy.pause_queue("slow")
    if way == "a task's pause":
        policy.pause_task(sleeping)
    if "pause" in way or way == "retry_many()":
        enqueue_reports(tenants)
    if way == "retry_many()":
        Run.objects.update(status="failed", wake_at=None, finished_at=Now())
    claim_all()


def release(way, tenants):
    """Make the reports due, and return the milliseconds of that call."""
    due = timezone.now() + timedelta(seconds=1 + tenants / 2000)
    calls = {
        "one queue": lambda: enqueue_reports(tenants, "default"),
        "unique keys": lambda: enqueue_reports(tenants, unique_key="report"),
        "serial keys": lambda: enqueue_reports(tenants, serial_key="report"),
        "Celery's group()": lambda: group(report.s(n).set(queue="slow") for n in range(tenants)).delay(),
        "retry_many()": lambda: runs.retry_many(tenant_id=getattr(runs, "ALL_TENANTS", None), state="failed"),
        "a queue's pause": lambda: policy.resume_queue("slow"),
        "a task's pause": lambda: policy.resume_task(sleeping),
        "tenants' pauses": lambda: Partition.objects.update(paused_until=due),
        "one run_after": lambda: enqueue_reports(tenants, run_after=due),
    }
    milliseconds, _ = timed(calls.get(way, lambda: enqueue_reports(tenants)))
    if way in ("tenants' pauses", "one run_after"):
        time.sleep(max((due - timezone.now()).total_seconds(), 0))  # until the reports are due
    return milliseconds
