"""Tasks that ignore a cancel. They say every moment that they execute, since a killed one tells no end."""

import asyncio
import time
import uuid

from celery import Celery

from tenantfair import task
from tenantfair.tenants import current_tenant
from tests.long.processes import ledger

MOMENT = 0.02

app = Celery("cancels", broker="tenantfair://", backend="tenantfair://", set_as_current=False)


def moments(count, queue, subject):
    """Write `count` lines. No two tasks with one `subject` may execute at the same time."""
    facts = {"event": "alive", "id": uuid.uuid4().hex, "tenant": current_tenant(), "queue": queue}
    for _ in range(count):
        ledger.append(facts | {"subject": subject, "at": time.monotonic()})
        yield MOMENT


@task
def in_thread(count, queue, subject):
    for seconds in moments(count, queue, subject):
        time.sleep(seconds)


@task
async def on_loop(count, queue, subject):
    for seconds in moments(count, queue, subject):
        await asyncio.sleep(seconds)


@app.task(name="of_celery")
def of_celery(count, queue, subject):
    in_thread.call(count, queue, subject)


@task
def follow(count, queue, subject):
    in_thread.call(3, "default", subject)


@task(on_end=follow)
def with_end(count, queue, subject):
    in_thread.call(count, queue, subject)
