"""A project that uses every option of tenantfair 0.2.0, through its public API.

The upgrade test runs it in one process that imports 0.2.0 and in one that imports the working tree.
"""

import os
import pickle
import queue
import subprocess
import sys
import threading
import time
from dataclasses import asdict, is_dataclass
from datetime import timedelta
from uuid import uuid4

import serving

LEAP_DAYS = "0 0 29 2 *"
serving.configure(
    __name__,
    # Many runs fail on purpose.
    LOGGING={"version": 1, "loggers": {"tenantfair": {"level": "CRITICAL"}}},
    TASKS={
        "default": {
            "BACKEND": "tenantfair.backend.TenantFairBackend",
            "QUEUES": ["default", "mail", "reports"],
        }
    },
    TENANTFAIR={
        "DEFAULT_MAX_ACTIVE_RUNS": 10,
        "SHARE": "slots",
        "DEFAULT_RATE": "1000/s",
        "DEFAULT_BURST": 500,
        "QUEUE_CAPS": {"mail": 2},
        "LEASE_SECONDS": 3600,
        "MAX_ATTEMPTS": 2,
        "RETRY_LIMIT": 0,
        "DEFAULT_TIMEOUT": 600,
        "RETENTION": {"completed": timedelta(days=30)},
        "PERIODIC": {"leap": {"task": "site_0_2_0.add", "cron": LEAP_DAYS, "tenant": "ticked", "args": [28]}},
        "DATABASES": ["default", "east"],
        "DATABASE_FOR_TENANT": "site_0_2_0.database_for",
    },
)

# ruff: noqa: E402
from django.contrib import admin
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import transaction
from django.test import Client
from django.urls import path, reverse
from django.utils import timezone
from opentelemetry import trace

from tenantfair import audit, doctor, leases, models, monitoring, moving, policy, runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.claim import claim_due
from tenantfair.compat import task
from tenantfair.exceptions import TenantFairError
from tenantfair.models import Partition, PeriodicTask, PeriodicTick, Run, Survey, WorkerStatus
from tenantfair.worker import Worker

ALIASES = ("default", "east")
urlpatterns = [path("admin/", admin.site.urls)]
held_leases = []
settled = queue.SimpleQueue()


def database_for(tenant_id):
    return "east" if tenant_id == "moved" else "default"


# Tasks


@task
def add(number):
    return number + 1


@task_options(unique_key=lambda number: f"number {number}", timeout=60)
@task
def add_once(number):
    return number + 1


@task_options(retry_limit=3, retry_on=(ValueError,), retry_backoff=lambda failures: 3000)
@task(takes_context=True)
def fail_first(context):
    if context.attempt == 1:
        raise ValueError("the first attempt")
    return context.attempt


@task(takes_context=True)
def snooze_first(context):
    if context.state is None:
        context.snooze(delay=timedelta(days=1), state={"slept": True})
    return context.state


@task(takes_context=True)
def wait_for_signals(context):
    if context.state is None:
        context.checkpoint({"step": 1})
        context.wait()
    return [context.state, list(context.signals)]


@task(takes_context=True)
def kill_first_worker(context):
    """End the process once the worker has written its row and a survey, so that both stay behind."""
    if context.attempt > 1:
        return "survived"
    while not (WorkerStatus.objects.exists() and Survey.objects.exclude(finished_at=None).exists()):
        time.sleep(0.05)  # polls, because the worker writes these rows on timers and sends no signal
    os._exit(9)


def error_classes(base=TenantFairError):
    """Return the package's exceptions by path, except those that say that an attempt has not failed."""
    classes = {f"{base.__module__}.{base.__qualname__}": base}
    for subclass in base.__subclasses__():
        classes |= {} if subclass.__name__ in {"StaleClaim", "RunSuperseded"} else error_classes(subclass)
    return classes


@task
def fail_with(class_path):
    cls = error_classes()[class_path]
    raise cls.__new__(cls)


# Filling the databases


def install():
    call_command("migrate", verbosity=0)
    call_command("migrate", "tenantfair", database="east", verbosity=0)
    for alias in ALIASES:
        policy.synchronize(alias)
    User.objects.create_superuser("operator")


def enqueue(tenant, task=add, **options):
    return runs.enqueue(
        task, args=options.pop("args", [1] if task is add else []), tenant_id=tenant, **options
    )


def work(**options):
    return Worker(**{"until_idle": True, "concurrency": 4, "listen": False} | options).run()


def expire(tenant):
    Run.objects.filter(tenant_id=tenant).update(claimed_at=timezone.now() - timedelta(hours=2))


def claim_one(tenant):
    enqueue(tenant)
    (lease,) = claim_due(1, queues=["default"]).leases
    return lease


def populate():
    """Fill both databases. Each tenant is named for what it shows. Return the paths of the raised errors."""
    poison_and_reap()
    raised = let_workers_run()
    held_leases.append(claim_one("claimed"))
    runs.checkpoint(held_leases[0], {"half": "done"})
    runs.finish([runs.Released(claim_one("ready"), started=False)])
    with audit.acting_as("operator"):
        set_options()
    move_tenants()
    expire("expired")
    return raised


def poison_and_reap():
    claim_one("poisoned")
    for _ in range(2):
        expire("poisoned")
        claim_due(1)
    claim_one("reaped")
    expire("reaped")
    policy.put_reaper(enabled=True, dry_run_only=False)
    leases.reap("operator")
    Run.objects.filter(tenant_id="reaped").update(wake_at=timezone.now() + timedelta(days=1))


def let_workers_run():
    import tenantfair.certify  # noqa: F401 - defines more exceptions

    long_ago = timezone.now() - timedelta(days=9 * 366)
    PeriodicTask.objects.create(tenant="row", name="leap", task=add.module_path, cron=LEAP_DAYS, args=[1])
    PeriodicTask.objects.update(open_from=long_ago, check_at=long_ago)
    enqueue("expired", kill_first_worker)
    killed = subprocess.run(
        [sys.executable, "-c", f"import {__name__} as site; site.work(until_idle=False, concurrency=1)"],
        timeout=120,
        check=False,
    )
    assert killed.returncode == 9
    WorkerStatus.objects.update(seen_at=timezone.now() - timedelta(minutes=10))

    for tick in PeriodicTick.objects.all():
        tick.schedules = dict.fromkeys(tick.schedules, long_ago.isoformat())
        tick.save()
    enqueue("completed")
    enqueue("retried", fail_first)
    enqueue("snoozed", snooze_first)
    enqueue("waiting", wait_for_signals)
    for class_path in error_classes():
        enqueue("failed", fail_with, args=[class_path])
    assert work() == 0
    return list(error_classes())


def set_options():
    policy.put_scan_budget(64)
    policy.put_override("parent", 2)
    policy.configure("member", parent="parent", weight=2)
    policy.configure("rated", weight=3, rate="100/s", burst=50)
    policy.put_override("ordered", 1)
    policy.pause("paused")
    policy.pause_queue("reports")
    for tenant in ("member", "member", "member", "rated", "paused", 42, runs.TENANTLESS):
        enqueue(tenant)
    for priority in (-5, 50, 0):
        enqueue("ordered", args=[priority], priority=priority)
    for name in ("mail", "mail", "mail", "reports"):
        enqueue("queues", queue_name=name)
    enqueue("keyed", add_once, args=[1])
    runs.signal(enqueue("scheduled", run_after=timedelta(days=1)), {"early": True})
    span = trace.NonRecordingSpan(trace.SpanContext(1, 2, is_remote=False, trace_flags=trace.TraceFlags(1)))
    with trace.use_span(span):
        enqueue("traced")
    enqueue("cancelled")
    runs.cancel_many(tenant_id="cancelled")


def move_tenants():
    for tenant in ("held", "moved"):
        policy.put_override(tenant, 3, using="default")
        enqueue(tenant, using="default")
    PeriodicTask.objects.using("default").create(
        tenant="moved", name="off", task=add.module_path, every=60, args=[1], missed="skip", enabled=False
    )
    assert moving.move_tenant("held", source="default", target="east", hold_only=True).held
    assert moving.move_tenant("moved", source="default", target="east").moved
    enqueue("moved", using="default")  # by a process that has not switched yet
    policy.pause_domain(using="east")


def pickled_tasks():
    """Return tasks as a cache or a session would keep them."""
    changed = task_options(retry_limit=7)(fail_first.using(priority=5, queue_name="mail"))
    return pickle.dumps([for_tenant(changed, "pickled"), for_tenant(snooze_first, runs.TENANTLESS)]).hex()


# Reading and using them


OF_LIVE_WORKERS = ("live_workers", "threads", "busy_threads", "listeners_up", "listeners_down")


def fields(record, *without):
    values = asdict(record) if is_dataclass(record) else record._asdict()
    return {name: value for name, value in values.items() if name not in without}


def read_back():
    return {alias: read_database(alias) for alias in ALIASES}


def read_database(alias):
    """Return what the public API says of a database, without the values that depend on the clock."""
    ids = Run.objects.using(alias).order_by("id").values_list("run_id", flat=True)
    scopes = sorted(Partition.objects.using(alias).values_list("scope_key", flat=True))
    stored = (Run, Partition, PeriodicTask, PeriodicTick, models.AuditEntry, WorkerStatus, Survey)
    return {
        "runs": [fields(runs.get(run_id, using=alias)) for run_id in ids],
        "results": [result_of(run_id) for run_id in ids],
        "reasons": [runs.explain(run_id, using=alias).reason for run_id in ids],
        "policy": fields(policy.get_default(using=alias)),
        "tenants": {
            scope: fields(inspection, "oldest_due_wait")
            for scope, inspection in policy.inspect_many(scopes, using=alias).items()
        },
        "stale": [fields(lease, "overdue") for lease in leases.stale(using=alias)],
        "totals": fields(monitoring.totals(using=alias), *OF_LIVE_WORKERS),
        "activity": [fields(point) for point in monitoring.series("day", using=alias) if point.starts],
        "failures": [fields(group) for group in monitoring.failure_groups("day", limit=50, using=alias)],
        "rows": {
            model.__name__: list(model.objects.using(alias).order_by("pk").values()) for model in stored
        },
    }


def result_of(run_id):
    result = add.get_backend().get_result(str(run_id))
    return {
        "task": [result.task.module_path, result.task.queue_name, result.task.priority],
        "status": result.status,
        # `exception_class` imports the stored path.
        "errors": [[error.exception_class_path, error.exception_class.__name__] for error in result.errors],
    }


def grave_findings(waited=None):
    limits = doctor.Limits(stalled_after=doctor.Limits().stalled_after + waited) if waited else None
    return [
        finding.id
        for alias in ALIASES
        for finding in doctor.examine(alias, limits).findings
        if finding.severity is doctor.Severity.GRAVE
    ]


def open_the_admin():
    """Open every list, and the page of each tenant and of one of its runs."""
    client = Client()
    client.force_login(User.objects.get())
    lists = ("dashboard", "policy", "partition", "run", "workerstatus", "lease", "periodictask", "auditentry")
    pages = [reverse(f"admin:tenantfair_{model}_changelist") for model in lists]
    for run in Run.objects.exclude(tenant_id=None).distinct("scope_key"):
        pages.append(reverse("admin:tenantfair_run_change", args=[run.pk]))
        pages.append(reverse("admin:tenantfair_partition_change", args=[run.scope_key]))
    return sorted({client.get(page, follow=True).status_code for page in pages})


def enqueue_pickled(text):
    views = [runs.get(each.enqueue().id) for each in pickle.loads(bytes.fromhex(text))]
    return [
        [view.task_path, view.tenant_id, view.queue_name, view.priority, view.retry_limit] for view in views
    ]


def enqueue_the_key_again():
    return for_tenant(add_once, "keyed").enqueue(1).id


def finish_the_held_lease():
    runs.finish([runs.Completed(held_leases.pop(), "by its first worker")])


def lift_every_hold():
    policy.resume("paused")
    policy.resume_queue("reports")
    policy.resume_domain(using="east")
    assert moving.move_tenant("held", source="default", target="east").moved
    runs.signal(Run.objects.get(tenant_id="waiting").run_id, "go")
    runs.retry(Run.objects.get(tenant_id="poisoned").run_id)
    for run in Run.objects.filter(wake_at__gt=timezone.now()):
        runs.interrupt(run.run_id)


def outcomes():
    """Return by database and tenant each run's result, or else its state, in the order of the starts."""
    by_tenant = {alias: {} for alias in ALIASES}
    for alias in ALIASES:
        for run in Run.objects.using(alias).order_by("last_attempted_at", "id"):
            state = runs.state_of(run)
            by_tenant[alias].setdefault(run.scope_key, []).append(
                run.result if state == "completed" else state
            )
    return by_tenant


def serve_requests():
    """Enqueue in each of the three ways, read and cancel, as web processes do. Return the queued ids."""
    with transaction.atomic():
        result = for_tenant(add, "web").enqueue(1)
    assert add.get_result(result.id).status == "READY"
    (copied,) = runs.enqueue_many([runs.NewRun(task=add, args=[1], tenant_id="web")])
    keyed = enqueue("web", unique_key=result.id)
    assert enqueue("web", unique_key=result.id) == keyed
    assert runs.cancel(enqueue(f"new {result.id}")).state == "cancelled"
    policy.configure(f"new {result.id}", weight=2)
    return [result.id, copied, keyed]


def enqueue_batch():
    """Return the ids of the runs of three stages."""
    ids = [str(uuid4()) for _ in range(3)]
    first, *later = (runs.NewRun(task=add, args=[n], run_id=ids[n], queue_name="mail") for n in range(3))
    runs.enqueue_batch([first], then=later, tenant_id="batched")
    return ids


def start_worker():
    """Start a worker that runs until this process ends."""

    def observe(event, **facts):
        # During a slow claim, the other database can take the threads. The run is then claimed again.
        if event == "run_settled" and facts["outcome"] != "released":
            settled.put(facts["outcome"])

    options = {"until_idle": False, "queues": ["mail"], "interval": 0.1, "on_event": observe}
    threading.Thread(target=work, kwargs=options, daemon=True).start()


def run_on_that_worker():
    run_id = enqueue("worker", queue_name="mail")
    outcome = settled.get(timeout=60)
    run = runs.get(run_id)
    return run.result if outcome == "completed" else [outcome, run.errors]


def results(ids):
    return [add.get_result(run_id).return_value for run_id in ids]
