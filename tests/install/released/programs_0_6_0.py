"""The programs of `programs` that rely on details of 0.6.0."""

import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from django.conf import settings
from django.contrib.auth.models import AnonymousUser, User
from django.test import RequestFactory, override_settings
from django.test.utils import override_script_prefix
from django.urls import get_script_prefix
from django.utils import timezone, translation
from programs_0_5_0 import notify

from tenantfair import runs, task
from tenantfair.middleware import TenantMiddleware
from tenantfair.signals import runs_cancelled
from tenantfair.tenants import current_tenant
from tenantfair.worker import Worker


def subdomain_for_members(request):
    return None if request.user.is_authenticated and request.user.last_name != "globex" else "globex"


def refuse_another_customers_token():
    def view(request):
        request.user, request.auth = User(pk=1, last_name="acme"), "token"
        return current_tenant()

    request = RequestFactory().post("/")
    request.user = AnonymousUser()
    with _with_keys(TENANT_FROM_REQUEST=f"{__name__}.subdomain_for_members"):
        return TenantMiddleware(view)(request)


@override_settings(TASKS={"default": {"BACKEND": "programs_0_5_0.ScopedBackend"}})
def write_a_mail_about_a_cancel():
    def receiver(**_):
        seen.extend([translation.get_language(), timezone.get_current_timezone_name(), get_script_prefix()])

    seen = []
    runs_cancelled.connect(receiver)
    with translation.override("de"), timezone.override("Asia/Tokyo"), override_script_prefix("/shop/"):
        runs.cancel(notify.using(tenant="acme").enqueue().id)
    return seen


def _with_keys(**keys):
    return override_settings(TENANTFAIR=settings.TENANTFAIR | keys)


@contextmanager
def _working(**options):
    with _with_keys(CANCEL_GRACE="1h", STOP_GRACE=0.7, SHARE="slots"), ThreadPoolExecutor(1) as thread:
        worker = Worker(**options)
        thread.submit(worker.run)
        try:
            yield
        finally:
            worker.stop()


cleaning, jobs = ThreadPoolExecutor(1), queue.Queue()


@task(takes_context=True)
def clean_up_in_a_pool(context):
    runs.cancel(context.run_id)
    while not context.running.monitor.control.is_asked:
        time.sleep(0.01)  # it works until it is told
    jobs.put(cleaning.submit(str, "cleaned"))


def clean_up_behind_a_long_job():
    cleaning.submit((is_free := threading.Event()).wait)
    runs.enqueue(clean_up_in_a_pool, tenant_id="cleaning")
    with _working():
        job = jobs.get(timeout=60)
        time.sleep(1.5)  # the job in front takes twice STOP_GRACE
        is_free.set()
        return job.result()


starts, may_end = queue.Queue(), threading.Event()


@task
def hold():
    starts.put(current_tenant())
    while not may_end.wait(0.01):
        pass


def serve_quiet_tenants_after_two_cancels():
    with _working(concurrency=4, reserve=3):
        try:
            for tenant in ("flood", "cancelling", "cancelling", "third", "quiet"):
                run_id = runs.enqueue(hold, tenant_id=tenant)
                if (started := starts.get(timeout=60)) == "cancelling":
                    runs.cancel(run_id)
        finally:
            may_end.set()
    return started
