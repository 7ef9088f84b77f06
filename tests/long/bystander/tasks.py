"""The tasks of the bystander and of its neighbour."""

import asyncio
import threading
import time

from django.contrib.auth.models import User

from tenantfair import task
from tests.long.processes import ledger
from tests.long.processes.tasks import pass_gate

LOCAL = threading.local()


@task(takes_context=True, retry_limit=0)
def work(context, gate=None, ballast=None):
    with ledger.execution(context):
        assert getattr(LOCAL, "owner", context.tenant_id) == context.tenant_id
        User.objects.exists()
        if gate:
            pass_gate(gate)


@task(takes_context=True)
def pausable(context, gate=None):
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
            case "fail":
                raise ValueError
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
        context.snooze(delay="0s")


@task(takes_context=True, timeout=0.2, retry_limit=0)
def overrun(context):
    with ledger.execution(context):
        while True:
            time.sleep(0.05)
