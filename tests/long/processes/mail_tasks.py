"""Tasks that send a mail before their first query, in each way in which a task can be called."""

import asyncio
from pathlib import Path

from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.models import Run
from tests.long.processes import ledger
from tests.long.processes.celery_tasks import app, note


@task
def mail_and_query():
    ledger.append({"event": "mail"})
    Run.objects.exists()


@task
async def mail_and_query_on_loop():
    ledger.append({"event": "mail"})
    await Run.objects.aexists()


@task
async def mail_and_query_in_a_job():
    ledger.append({"event": "mail"})
    await asyncio.to_thread(Run.objects.exists)


@task_options(isolated=True)
@task
def mail_and_query_apart():
    mail_and_query.call()


@task
async def mail_query_and_await(count, folder):
    """Query, and go on only when `count` runs have. One that kept its session would keep them waiting."""
    ledger.append({"event": "mail"})
    await Run.objects.aexists()
    with (queried := Path(folder, "queried")).open("a") as marks:
        marks.write(".")
    async with asyncio.timeout(120):
        while len(queried.read_text()) < count:
            await asyncio.sleep(0.1)


@app.task(name="mail_and_query", acks_late=True, reject_on_worker_lost=True)
def mail_and_query_in_celery():
    note("mail")
    Run.objects.exists()


@app.task(name="mail_once")
def mail_once():
    mail_and_query_in_celery()
