"""procrastinate on psycopg, with a coroutine as the task."""

import time

from procrastinate import App, PsycopgConnector

from tests.benchmarks.adapters import URL, nap, record

app = App(connector=PsycopgConnector(conninfo=URL))
app.open()


@app.task(name="noop")
async def noop(enqueued_at):
    record(enqueued_at)


@app.task(name="napping")
async def napping():
    await nap()


def install():
    app.schema_manager.apply_schema()


def enqueue_backlog(runs):
    noop.batch_defer(*[{"enqueued_at": 0}] * runs)


def enqueue_naps(runs):
    napping.batch_defer(*[{}] * runs)


def enqueue_one():
    noop.defer(enqueued_at=time.time())


def work(slots):
    app.run_worker(concurrency=slots)
