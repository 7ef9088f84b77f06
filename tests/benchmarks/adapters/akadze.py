"""akadze's claim. A tenant is a `limit_key`, and a cap is a row of `akadze.limits`."""

import asyncio
from statistics import mean

import psycopg
from akadze import Akadze
from akadze.schema import migrate
from akadze.worker import Worker

from tests.benchmarks.adapters import URL, timed, vacuum

_run = asyncio.Runner().run
_app = Akadze(database_url=URL)
_db = psycopg.connect(URL, autocommit=True)

prepare = vacuum


def install():
    _run(migrate(URL))


def seed(prefix, tenants, each, priority=0):
    _db.execute(
        "INSERT INTO akadze.jobs (task, limit_key, priority)"
        " SELECT 'noop', %s::text || n / %s, %s FROM generate_series(0, %s::integer) AS n",
        [prefix, each, priority, tenants * each - 1],
    )


def occupy(prefix, tenants, at_cap):
    if tenants:
        seed(prefix, tenants, 1)
        _run(Worker(_app, slots=tenants).claim_available())
    if at_cap:
        _db.execute("INSERT INTO akadze.limits (key, max_running) SELECT limit_key, 1 FROM akadze.jobs")


def time_claims(demand, repeats, expected, fair):
    """Time the worker's claim alone; its worker reads the claimed jobs in a further statement."""
    worker, times = Worker(_app, slots=demand, fair=fair), []
    for _ in range(repeats):
        times.append(timed(_run, worker.claim_available())[0])
        finished = _db.execute(
            "UPDATE akadze.jobs SET state = 'succeeded', finished_at = now()"
            " WHERE state = 'running' AND worker_id = %s",
            [worker.id],
        )
        if finished.rowcount != expected:
            raise RuntimeError(f"{finished.rowcount} jobs were claimed instead of {expected}")
    return mean(times)
