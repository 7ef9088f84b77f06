"""Tasks that send a mail before their first query, in each way in which a task can be called."""

import asyncio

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
async def mail_slowly_and_query():
    ledger.append({"event": "mail"})
    await asyncio.sleep(0.2)
    await Run.objects.aexists()


@app.task(name="mail_and_query", bind=True)
def mail_and_query_in_celery(self):
    note("mail", redelivered=self.request.delivery_info["redelivered"])
    Run.objects.exists()
