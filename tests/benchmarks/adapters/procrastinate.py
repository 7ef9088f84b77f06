"""procrastinate on psycopg, with a coroutine as the task."""

import time
from functools import cache
from statistics import median

import psycopg
from procrastinate import App, PsycopgConnector

from tests.benchmarks.adapters import REMEDY, URL, nap, record, timed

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


def enqueue_keyed(runs, keys=1):
    for number in range(runs):
        noop.configure(lock=str(number % keys)).defer(enqueued_at=0)


def enqueue_many_keys(runs):
    enqueue_keyed(runs, 100)


def enqueue_one():
    noop.defer(enqueued_at=time.time())


def enqueue_flood(tenant, lengths):
    napping.configure(lock=REMEDY and tenant).batch_defer(*({"seconds": each} for each in lengths))


def enqueue_quiet(tenant):
    noop.configure(lock=REMEDY and tenant).defer(enqueued_at=time.time())


def enqueue_same(tenant):
    napping.configure(lock=REMEDY and tenant).defer(seconds=1, enqueued_at=time.time())


def enqueue_reports(tenants):
    napping.configure(priority=-10).batch_defer(*[{"seconds": 0.5}] * tenants)


def enqueue_mail(tenant):
    noop.configure(priority=10).defer(enqueued_at=time.time())


@cache
def _session():
    session = psycopg.connect(URL, autocommit=True)
    return session, session.execute("SELECT * FROM procrastinate_register_worker_v1()").fetchone()[0]


def pass_single_runs(number):
    """Take jobs through their states in bulk, because fetching each would take quadratic time."""
    for _ in range(number // 500):
        ids = noop.batch_defer(*[{"enqueued_at": 0}] * 500)
        for status in ("doing", "succeeded"):
            _session()[0].execute(
                "UPDATE procrastinate_jobs SET status = %s WHERE id = ANY(%s)", [status, ids]
            )


def time_single_claims():
    (session, worker), times = _session(), []
    for _ in range(5):
        enqueue_one()
        milliseconds, job = timed(
            session.execute, "SELECT id FROM procrastinate_fetch_job_v2(NULL, %s)", [worker]
        )
        session.execute("SELECT procrastinate_finish_job_v1(%s, 'succeeded', false)", job.fetchone())
        times.append(milliseconds)
    return median(times)


def work(slots):
    # A released lock wakes no worker, and the default interval is five seconds.
    polling = {"fetch_job_polling_interval": 0.05} if REMEDY else {}
    app.run_worker(concurrency=slots, **polling)
