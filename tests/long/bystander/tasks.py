"""The tasks of the bystander and of its neighbour."""

import asyncio
import ctypes
import os
import signal
import threading
import time
from pathlib import Path
from types import SimpleNamespace

from asgiref.sync import sync_to_async
from celery import Celery
from django.contrib.auth.models import User
from django.db import connections

from tenantfair import task
from tenantfair.exceptions import RetryAfter
from tenantfair.tenants import current_tenant
from tests.long.processes import ledger
from tests.long.processes.tasks import pass_gate

LOCAL = threading.local()
LEAKED = []
# The default limit of a payload, less room for what surrounds it.
LARGEST = 2**24 - 2**14

app = Celery("neighbours", broker="tenantfair://", backend="tenantfair://", set_as_current=False)


@task(takes_context=True)
async def as_coroutine(context, name, *args):
    """Do what the task `name` of this module does."""
    return await sync_to_async(globals()[name].func)(context, *args)


@app.task(name="as_celery_task", bind=True)
def as_celery_task(self, name, *args):
    """Do what the task `name` of this module does. It must need no more of its context than the ledger."""
    context = SimpleNamespace(run_id=self.request.id, tenant_id=current_tenant(), attempt=0, still_owner=bool)
    return globals()[name].func(context, *args)


@task(takes_context=True, retry_limit=0)
def work(context, gate=None, ballast=None):
    with ledger.execution(context):
        assert getattr(LOCAL, "owner", context.tenant_id) == context.tenant_id
        User.objects.exists()
        if gate:
            pass_gate(gate)


@task(takes_context=True, retry_limit=0)
def call_c(context, gate, seconds):
    """Wait at the gate, and then keep the GIL in a C call."""
    with ledger.execution(context):
        pass_gate(gate)
        ctypes.PyDLL(None).sleep(seconds)


@task(takes_context=True)
def pausable(context, gate=None):
    work.call(context, gate)


@task(takes_context=True, tenant=lambda tenant, gate=None: tenant)
def addressed(context, tenant, gate=None):
    work.call(context, gate)


@task(takes_context=True, on_end=work)
def watched(context, gate=None):
    work.call(context, gate)


@task(takes_context=True, unique_key=lambda key, gate=None: key, debounce=0.01)
def debounced(context, key, gate=None):
    work.call(context, gate)


@task(takes_context=True)
def misbehave(context, how):
    with ledger.execution(context):
        match how:
            case "compute":
                while True:
                    sum(range(1000))
            case "crash":
                os.kill(os.getpid(), signal.SIGKILL)
            case "leak":
                LEAKED.extend(b"x" * 2**25 for _ in range(len(LEAKED) < 4))
                return None
            case "return much":
                return "x" * LARGEST
            case "save much":
                context.yield_(state="x" * LARGEST)
            case "fail":
                raise ValueError
            case "ask for a retry":
                raise RetryAfter(0)
            case "be refused":
                raise RetryAfter(1, hold=True)
            case "wait":
                context.wait(timeout=0.01)
            case "yield":
                context.progress(context.attempt)
                context.checkpoint(time.monotonic())
                context.yield_()
            case "litter":
                User.objects.exists()
                LOCAL.owner = context.tenant_id
            case "leave a loop":
                User.objects.exists()
                loop = asyncio.new_event_loop()
                loop.close()
                asyncio._set_running_loop(loop)  # as Playwright's `start()` does
        return context.snooze(delay="0s")


@task(retry_limit=0)
def call_service(answer):
    """Read from a file for how long the service refuses. An empty file stands for success."""
    if wait := Path(answer).read_text():
        raise RetryAfter(wait, hold=True)


@task(takes_context=True)
def query(context, *aliases):
    with ledger.execution(context):
        for alias in aliases:
            connections[alias].cursor().execute("SELECT pg_sleep(0.2)")


@task(takes_context=True, timeout=0.2, retry_limit=0)
def overrun(context):
    with ledger.execution(context):
        while True:
            time.sleep(0.05)
