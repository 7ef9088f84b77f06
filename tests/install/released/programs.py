"""Programs that rely on details of a release. Each returns what its project would notice."""

import os
import pickle
import subprocess
import sys
import time

import base_settings
import serving

serving.LATER_SETTINGS["CELERY"] = {"APP": "programs.celery"}
serving.configure(__name__, INSTALLED_APPS=[*base_settings.INSTALLED_APPS, "shop"])

# ruff: noqa: E402
from celery import Celery
from django.contrib import admin
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import transaction
from django.test import Client
from django.urls import path

from tenantfair import __version__, claim, policy, runs, task, testing
from tenantfair.admin import RunAdminMixin
from tenantfair.execution import execute
from tenantfair.models import Run

if __version__ != "0.4.0":
    from programs_0_5_0 import *  # noqa: F403
if __version__ not in ("0.4.0", "0.5.0"):
    from programs_0_6_0 import *  # noqa: F403


@task(unique_key=lambda: "index")
def reindex():
    pass


def backfill(apps, schema_editor):
    first, second = (reindex.using(tenant="migrated").enqueue() for _ in range(2))
    second.refresh()
    assert runs.status(second.id, tenant_id="migrated").state == "queued"
    assert [str(run.run_id) for run in Run.objects.all()] == [first.id]
    runs.cancel(first.id)


def install(tenantfair_first):
    if tenantfair_first:
        call_command("migrate", "tenantfair", verbosity=0)
    call_command("migrate", verbosity=0)
    policy.synchronize()


def fill_a_cache():
    batch_id = runs.enqueue_batch([runs.NewRun(task=poll)], tenant_id="cached")
    (run,) = runs.batch_runs(batch_id)
    status = runs.status(run.run_id, tenant_id="cached")
    records = run, status, runs.get_batch(batch_id), runs.explain(run.run_id)
    records += (
        runs.cancel_many(tenant_id="cached"),
        runs.prune(older_than="1d"),
        runs.remove_tenant("cached"),
        runs.settle([]),
    )
    return pickle.dumps(records).hex(), repr(records)


def read_runs_in_a_data_migration():
    return Run.objects.get(tenant_id="migrated").status


@task(takes_context=True, timeout=0.2, retry_limit=0)
def poll(context):
    while not context.should_yield():
        time.sleep(0.01)  # the job that it polls never ends
    context.yield_(state="job 7")


def poll_past_the_time_limit():
    run_id = poll.using(tenant="polling").enqueue().id
    for _ in range(2):
        runs.finish([execute(lease) for lease in claim.claim_due(demand=1).leases])
    return runs.get(run_id).state


class WithTuples(RunAdminMixin, admin.ModelAdmin):
    def get_list_display(self, request):
        columns = super().get_list_display(request)
        return ("tick",) + columns[:2] + ("backend",) + columns[2:] + ("priority",)  # noqa: RUF005


class WithLists(RunAdminMixin, admin.ModelAdmin):
    def get_list_display(self, request):
        columns = super().get_list_display(request)
        columns.insert(1, "tick")
        return columns + ["priority"]  # noqa: RUF005


urlpatterns = []
for page in (WithTuples, WithLists):
    site = admin.AdminSite(page.__name__)
    site.register(Run, page)
    urlpatterns.append(path(f"{site.name}/", site.urls))


def _shows_priority(page):
    client = Client()
    client.force_login(User.objects.create_superuser(page.__name__))
    return "column-priority" in client.get(f"/{page.__name__}/tenantfair/run/").text


def add_columns_as_tuples():
    return _shows_priority(WithTuples)


def add_columns_as_lists():
    return _shows_priority(WithLists)


celery = Celery("shop", broker="tenantfair://", backend="cache+memory://")


@celery.task
def export():
    pass


@transaction.atomic  # as in a TestCase
def cancel_a_celery_task_in_a_test():
    before = len(testing.enqueued())
    runs.cancel(export.delay().id)
    seen = {"runs": len(testing.enqueued()) - before, "outcomes": len(testing.drain(now="1h"))}
    transaction.set_rollback(True)
    return seen


@task(retry_limit=0)
def list_scratch():
    return os.listdir(os.environ["SITE_SCRATCH"])


def _work(title):
    command = [sys.executable, "manage_programs.py", "tenantfair_worker", "--batch", "--concurrency=1"]
    environment = os.environ | {"SITE_TITLE": title, "TMPDIR": os.getcwd()}
    return subprocess.check_output(command, env=environment, stdin=subprocess.DEVNULL, text=True)


def use_a_temporary_folder_with_setproctitle():
    run_id = list_scratch.using(tenant="scratch").enqueue().id
    _work("shop")
    return runs.get(run_id).state


def report_the_workers_failures():
    return _work("").count("the command has failed")
