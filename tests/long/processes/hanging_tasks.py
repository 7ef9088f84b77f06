"""Tasks that wait for a lock or for a minute and a half, in each way in which a task can be called."""

import asyncio
import threading

from asgiref.sync import sync_to_async
from django.db import connection

from tenantfair.compat import task
from tests.long.processes import ledger
from tests.long.processes.celery_tasks import app

_SECONDS = 90


def send_mail(password):
    ledger.append({"event": "hangs"})
    threading.Event().wait(_SECONDS)


async def fetch(password):
    ledger.append({"event": "hangs"})
    await asyncio.sleep(_SECONDS)


@task
def plain(password):
    send_mail(password)


@task
async def awaiting(password):
    await fetch(password)


@task
async def delegating(password):
    await sync_to_async(send_mail)(password)


@task
async def blocking(password):
    send_mail(password)


@app.task(name="mail", acks_late=True, reject_on_worker_lost=True)
def mail(password):
    send_mail(password)


@task
def query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT 'secret' FROM orders")
