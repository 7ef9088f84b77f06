"""procrastinate on psycopg, with a coroutine as the task."""

import time

from procrastinate import App, PsycopgConnector

from tests.benchmarks.adapters import REMEDY, URL, nap, record

app = App(connector=PsycopgConnector(conninfo=URL))
app.open()


@app.task(name="noop")
async def noop(enqueued_at):
    record(enqueued_at)


@app.task(name="napping")
async def napping(**options):
    await nap(**options)


def install():
    app.schema_manager.apply_schema()


def enqueue_backlog(runs):
    noop.batch_defer(*[{"enqueued_at": 0}] * runs)


def enqueue_naps(runs):
    napping.batch_defer(*[{}] * runs)


def enqueue_one():
    noop.defer(enqueued_at=time.time())


def enqueue_flood(tenant, lengths):
    napping.configure(lock=REMEDY and tenant).batch_defer(*({"seconds": each} for each in lengths))


def enqueue_quiet(tenant):
    noop.configure(lock=REMEDY and tenant).defer(enqueued_at=time.time())


def work(slots):
    # A released lock wakes no worker, and the default interval is five seconds.
    polling = {"fetch_job_polling_interval": 0.05} if REMEDY else {}
    app.run_worker(concurrency=slots, **polling)
