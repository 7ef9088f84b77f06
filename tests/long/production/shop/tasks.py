"""Each task returns the tenant's name as the database, the cache, a service and a program have given it."""

import asyncio
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import sentry_sdk
import structlog
from celery import Celery
from django.contrib.auth.models import Group
from django.core.cache import cache
from opentelemetry import trace
from shop.apps import ask

from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.tenants import current_tenant

app = Celery("shop", broker="tenantfair://")
log = structlog.get_logger("shop")
tracer = trace.get_tracer("shop")


def begin(run_id):
    """Tell each library who the customer is, as a middleware does for a request."""
    assert structlog.contextvars.get_contextvars() == {}
    structlog.contextvars.bind_contextvars(customer=current_tenant(), run=str(run_id))
    sentry_sdk.set_tag("customer", current_tenant())
    log.info("begun")
    return current_tenant()


def look_up(tenant):
    with tracer.start_as_current_span("look up", attributes={"customer": tenant}):
        return [
            Group.objects.get(name=tenant).name,
            cache.get_or_set(f"name:{tenant}", tenant),
            *(ask(f"echo/{tenant}") for _ in range(3)),
            subprocess.check_output(["echo", tenant], text=True).strip(),
        ]


@task(takes_context=True)
def book(context, gate=None):
    tenant = begin(context.run_id)
    # The task keeps its own connection while its jobs need theirs.
    own = Group.objects.get(name=tenant).name
    if gate:
        ask(f"gate/{gate}")
    with ThreadPoolExecutor() as pool:
        first, second = pool.map(look_up, [tenant, tenant])
    log.info("ended")
    return [own, *first, *second]


@task(takes_context=True)
async def fetch(context, gate=None):
    tenant = begin(context.run_id)
    own = (await Group.objects.aget(name=tenant)).name
    if gate:
        await asyncio.to_thread(ask, f"gate/{gate}")
    found = await asyncio.to_thread(look_up, tenant)
    log.info("ended")
    return [own, *found]


@task_options(retry_limit=0)
@task(takes_context=True)
def fail(context):
    tenant = begin(context.run_id)
    log.info("ended")
    raise LookupError(tenant)


@task_options(timeout=2, retry_limit=0)
@task(takes_context=True)
def overrun(context):
    begin(context.run_id)
    try:
        while True:
            time.sleep(0.05)  # the work that the time limit interrupts
    finally:
        log.info("ended")


@task_options(isolated=True)
@task(takes_context=True)
def convert(context):
    return book.call(context)


@app.task(bind=True, soft_time_limit=600)
def mail(self):
    tenant = begin(self.request.id)
    assert set(look_up(tenant)) == {tenant}
    log.info("ended")
