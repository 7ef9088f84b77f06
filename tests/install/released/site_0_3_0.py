"""A project that uses what tenantfair 0.3.0 added, through its public API and its commands.

`site_0_2_0` has the older features. Each tenant is named for what it shows.
"""

import asyncio
import os
import subprocess
import sys
from contextlib import suppress
from dataclasses import asdict
from datetime import timedelta

import serving

serving.configure(
    __name__,
    TASKS={"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}},
    TENANTFAIR={
        "DEFAULT_MAX_ACTIVE_RUNS": 10,
        "DEFAULT_MAX_BACKLOG": 1000,
        "SHARE": "slots",
        "LEASE_SECONDS": 3600,
        "RETRY_LIMIT": 0,
        "RETENTION": {"completed": "7d"},
        "EVENT_LOOP": True,
        "CELERY": {"APP": f"{__name__}.app"},
    },
)

# ruff: noqa: E402
from celery import Celery, chord
from django.contrib import admin
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import transaction
from django.test import Client
from django.urls import path, reverse
from django.utils import timezone

from tenantfair import policy, runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import task
from tenantfair.exceptions import BacklogFull
from tenantfair.models import Batch, Partition, Run
from tenantfair.runs import NewRun
from tenantfair.tenants import tenant

DAY = timedelta(days=1)
urlpatterns = [path("admin/", admin.site.urls)]
app = Celery(__name__, broker="tenantfair://", backend="tenantfair://")


# Tasks


@task
def echo(value):
    return value


@task
def paused():
    return "resumed"


@task(takes_context=True)
def add_up(context):
    return sum(run.result for run in runs.batch_runs(context.batch_id, stage=0))


@task
def needs_repair():
    User.objects.get(username="repaired")
    return 5


@task(takes_context=True)
def halfway(context):
    if context.state is None:
        context.progress(1, 2, message="half")
        context.snooze(delay=DAY, state="went on")
    return context.state


@task_options(unique_key=lambda value: "one", debounce="1h")
@task
def debounced(value):
    return value


@task_options(isolated=True)
@task(takes_context=True)
def crash_first(context):
    if context.attempt == 1:
        os._exit(9)
    return "survived"


@task
async def coroutine():
    return await asyncio.sleep(0, "awaited")


@app.task
def double(number):
    return 2 * number


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True)
def retry_once(self):
    if not self.request.retries:
        raise self.retry(countdown=3600)
    return self.request.retries


@app.task(bind=True)
def become_a_chord(self):
    return self.replace(half_due_chord())


def half_due_chord():
    return chord([double.s(1), double.s(2).set(countdown=3600)], total.s())


# Commands

MANAGE = f"import {__name__}, django.core.management as m; m.execute_from_command_line()"


def manage(line):
    """Run a command in a new process, and return its exit code and its output."""
    command = [sys.executable, "-c", MANAGE, *line.split()]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=180)
    return done.returncode, done.stdout + done.stderr


def succeed(line):
    code, said = manage(line)
    assert code == 0, f"{line} ended with {code}:\n{said}"


def install():
    call_command("migrate", verbosity=0)
    policy.synchronize()
    User.objects.create_superuser("operator")


def synchronize():
    """Apply the settings, which first verifies the schema."""
    policy.synchronize()


def certify_a_worker():
    """Return the exit code and the output of a certificate for a worker that serves a backlog."""
    runs.enqueue_many(NewRun(task=again, tenant_id=f"t{n % 5}") for n in range(50))
    with subprocess.Popen([sys.executable, "-c", MANAGE, "tenantfair_worker", "-v0"]) as worker:
        try:
            return manage("tenantfair_certify --calls=60 --seconds=120")
        finally:
            worker.terminate()


@task(takes_context=True)
def again(context):
    runs.enqueue(again, tenant_id=context.tenant_id)


# Filling the database


def populate():
    """Leave every kind of work half done. Return the ids of Celery's results by tenant."""
    due, later = NewRun(task=echo, args=[1]), NewRun(task=echo, args=[2], run_after=DAY)
    stages = {"then": [NewRun(task=add_up)], "on_failure": NewRun(task=echo, args=["sorry"])}
    runs.enqueue_batch([due, due], tenant_id="completed batch", **stages)
    runs.enqueue_batch([due, later], tenant_id="open batch", **stages)
    runs.enqueue_batch([due, NewRun(task=needs_repair)], tenant_id="failed batch", **stages)
    runs.enqueue_batch([due], then=[[due, later], NewRun(task=add_up)], tenant_id="second stage")
    runs.cancel_batch(runs.enqueue_batch([due], tenant_id="cancelled batch", **stages))
    policy.pause_task(paused)
    policy.pause("timed pause", until=timezone.now() + DAY)
    policy.configure("quota", max_backlog=1)
    for each in (paused, halfway, crash_first, coroutine):
        runs.enqueue(each, tenant_id=each.name)
    runs.enqueue(echo, args=[1], tenant_id="timed pause")
    runs.enqueue(echo, args=[1], tenant_id="quota", run_after=DAY)
    runs.enqueue(debounced, args=["first"], tenant_id="debounced")
    sent = {}
    for name, signature in {
        "chord": half_due_chord(),
        "chain": double.s(1) | double.s().set(countdown=3600) | double.s(),
        "replaced": become_a_chord.s(),
        "retried": retry_once.s(),
        "revoked": double.s(1),
    }.items():
        with tenant(f"celery {name}"):
            sent[name] = signature.delay().id
    app.control.revoke(sent["revoked"])
    succeed("tenantfair_worker --batch")
    # The crashed run and the chords' own runs must not become due between two readings.
    soon = Run.objects.filter(wake_at__lt=timezone.now() + timedelta(minutes=10))
    soon.exclude(tenant_id="timed pause").update(wake_at=timezone.now() + DAY)
    runs.enqueue(echo, args=[1], tenant_id="expired", expires=DAY)
    Run.objects.filter(tenant_id="expired").update(expires_at=timezone.now())
    return sent


# Reading and using it


def read_back():
    stored = Run.objects.order_by("id")
    return {
        "runs": [asdict(runs.get(run.run_id)) for run in stored],
        "progress": [asdict(runs.status(run.run_id, tenant_id=run.tenant_id)) for run in stored],
        "batches": {batch.scope_key: asdict(runs.get_batch(batch.pk)) for batch in Batch.objects.all()},
        "policy": asdict(policy.get_default()),
        "tenants": list(Partition.objects.order_by("pk").values()),
    }


def open_the_admin():
    """Open every list, and the page of each batch, each tenant and one of its runs."""
    client = Client()
    client.force_login(User.objects.get(username="operator"))
    models = [model._meta for model in admin.site._registry if model._meta.app_label == "tenantfair"]
    pages = [reverse(f"admin:tenantfair_{meta.model_name}_changelist") for meta in models]
    for row in (*Batch.objects.all(), *Partition.objects.all(), *Run.objects.distinct("scope_key")):
        pages.append(reverse(f"admin:tenantfair_{row._meta.model_name}_change", args=[row.pk]))
    return sorted({client.get(page, follow=True).status_code for page in pages})


def serve_requests():
    """Enqueue in each way, as web processes do, and return the states of the new work."""
    new = NewRun(task=echo, args=[1], tenant_id="web")
    with transaction.atomic(), tenant("web"):
        ids = [
            echo.get_result(for_tenant(echo, "web").enqueue(1).id).id,
            *runs.enqueue_many([new]),
            runs.enqueue_batch([new], then=[new], tenant_id="web"),
            double.delay(1).id,
        ]
    return [runs.status(each, tenant_id="web").state for each in ids]


def finish(sent, flags=""):
    """Lift every hold of `populate()`, run a worker, and check what has become of the work."""
    runs.enqueue(debounced, args=["absorbed"], tenant_id="debounced")
    with suppress(BacklogFull):
        runs.enqueue(echo, args=["refused"], tenant_id="quota")
    policy.resume_task(paused)
    policy.resume("timed pause")
    User.objects.create_user("repaired")
    runs.retry_batch(Batch.objects.get(scope_key="failed batch").pk)
    for run in Run.objects.filter(wake_at__gt=timezone.now()):
        runs.interrupt(run.run_id)

    succeed(f"tenantfair_worker --batch {flags}")

    found = {}
    for run in Run.objects.exclude(tenant_id__regex="^(celery|web)").order_by("id"):
        found.setdefault(run.tenant_id, []).append(run.result or run.status)
    for name, task_id in sent.items():
        result = app.AsyncResult(task_id)
        found[name] = result.result if result.successful() else result.state
    assert found == FINISHED, found
    assert not Run.objects.filter(finished_at=None).exists()
    assert not Run.objects.filter(status="failed").exists()


FINISHED = {
    "completed batch": [1, 1, 2],
    "open batch": [1, 2, 3],
    "failed batch": [1, 5, "sorry", 6],
    "second stage": [1, 1, 2, 1],
    "cancelled batch": ["cancelled"],
    "paused": ["resumed"],
    "halfway": ["went on"],
    "crash_first": ["survived"],
    "coroutine": ["awaited"],
    "timed pause": [1],
    "quota": [1],
    "debounced": ["first"],
    "expired": ["cancelled"],
    "chord": 6,
    "chain": 8,
    "replaced": 6,
    "retried": 1,
    "revoked": "REVOKED",
}
