"""The programs of `programs` that rely on details of 0.5.0 and later releases."""

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from unittest import mock

from django.conf import settings
from django.contrib.auth.models import User
from django.http import HttpResponse
from django.test import RequestFactory, override_settings
from django_multitenant.utils import get_current_tenant, set_current_tenant, unset_current_tenant

from tenantfair import claim, metrics, runs, task, testing
from tenantfair.backend import TenantFairBackend
from tenantfair.exceptions import DoNotRetry
from tenantfair.execution import execute
from tenantfair.middleware import TenantMiddleware
from tenantfair.signals import runs_cancelled
from tenantfair.tenants import current_tenant
from tenantfair.worker import Worker


@task
def notify():
    return asyncio.run(asyncio.sleep(0, "notified"))


class ScopedBackend(TenantFairBackend):
    @contextmanager
    def attempt_context(self, tenant_id):
        set_current_tenant(tenant_id)
        yield
        unset_current_tenant()


@override_settings(TASKS={"default": {"BACKEND": f"{__name__}.ScopedBackend"}})
def keep_the_scope_after_a_cancel():
    def receiver(**_):
        pass

    runs_cancelled.connect(receiver)
    set_current_tenant("acme")
    runs.cancel(notify.using(tenant="acme").enqueue().id)
    return get_current_tenant()


def account_of(request):
    return User.objects.get(first_name=request.headers["Token"]).username


def enqueue_after_rotating_the_token():
    def view(request):
        request.user, request.auth = User.objects.get(first_name="old"), "old"
        current_tenant()  # the function cannot tell a deleted token from a refused one
        User.objects.filter(first_name="old").update(first_name="new")
        return HttpResponse(runs.cancel(notify.enqueue().id).tenant_id)

    User.objects.create(username="rotating", first_name="old")
    with override_settings(
        TENANTFAIR=settings.TENANTFAIR | {"TENANT_FROM_REQUEST": f"{__name__}.account_of"}
    ):
        return TenantMiddleware(view)(RequestFactory().post("/", headers={"Token": "old"})).text


browser, drivers = threading.local(), []


@task
def render():
    if not hasattr(browser, "loop"):
        browser.loop = asyncio.new_event_loop()
        drivers.append(browser.loop)
        asyncio._set_running_loop(browser.loop)  # as Playwright's `start()` does
    return len(drivers)


@task
async def fetch():
    return "fetched"


@mock.patch.dict(os.environ, DJANGO_ALLOW_ASYNC_UNSAFE="1")
def _results_on_one_thread(*tasks):
    drivers.clear()
    ids = [runs.enqueue(each, tenant_id="browsing", retry_limit=0) for each in tasks]
    Worker(until_idle=True, concurrency=1).run()
    return [runs.get(each).result for each in ids]


def keep_a_browser_in_a_thread_local():
    return _results_on_one_thread(render, render, render)


def start_a_loop_beside_the_browser():
    return _results_on_one_thread(render, fetch, notify)


def keep_the_browser_between_other_tasks():
    return _results_on_one_thread(render, fetch, render, notify, render)[::2]


pool = ThreadPoolExecutor(1)


@task(takes_context=True, timeout=0.2, retry_limit=0)
def give_up(context):
    pool.submit(int)
    while not context.running.monitor.control.is_asked:
        time.sleep(0.01)  # it works until its time limit


def give_up_on_a_job_that_has_not_begun():
    pool.submit((other_job := threading.Event()).wait)
    run_id = runs.enqueue(give_up, tenant_id="impatient")
    Worker(until_idle=True).run()
    other_job.set()
    stuck = metrics.snapshot().get(("tenantfair_worker_events_total", (("event", "stuck"),)), 0)
    return {"state": runs.get(run_id).state, "stuck": stuck}


rows = []


@task(takes_context=True, timeout=0.2, retry_limit=0)
def purge(context):
    if rows:
        context.should_yield()
        rows.pop()
        context.checkpoint({"phase": "groups"})
        while not context.should_yield():
            time.sleep(0.01)  # it works until its time limit
        context.yield_()


def save_the_same_checkpoint_in_each_attempt():
    rows[:] = range(3)
    run_id = runs.enqueue(purge, tenant_id="purging")
    for _ in range(4):
        runs.finish([execute(lease) for lease in claim.claim_due(demand=1).leases])
    return runs.get(run_id).state


@task(takes_context=True)
def approve(context):
    if context.timed_out:
        raise DoNotRetry
    return context.signals or context.wait(timeout=0)


def answer_after_the_wait_has_failed():
    run_id = runs.enqueue(approve, tenant_id="approving")
    testing.drain()
    assert runs.get(run_id).state == "failed"
    runs.retry(run_id)
    runs.signal(run_id, "yes")
    testing.drain()
    return runs.get(run_id).result
