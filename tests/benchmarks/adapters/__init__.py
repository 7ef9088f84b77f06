"""One module for each product. It runs in a client process, on the database that BENCH_URL names.

Every adapter has `install()`. Those whose workers are measured have `enqueue_backlog(runs)`, `enqueue_one()`
and `work(slots)`, and a task that calls `record()`. Those with coroutines also have `enqueue_naps(runs)`, for
a task that awaits `nap()`, and those with Django have `enqueue_reads(runs, kind)`, for `read_row()`.
For fairness, `enqueue_flood(tenant, lengths)` sends tasks that log their end, and `enqueue_quiet(tenant)` a
no-op. `enqueue_same(tenant)` sends the floods' task, which then logs its start instead.
`enqueue_imports(tenant, runs, rows)` is for `parse_rows()`, and `enqueue_report(tenant)` for ten queries.
Functions named `time_*` return milliseconds.
"""

import asyncio
import csv
import json
import os
import random
import sys
import time
from functools import cache, partial

import django
import psycopg
from django.apps import apps
from django.conf import settings
from django.db import transaction
from django.db.models import F
from psycopg.conninfo import conninfo_to_dict

# As in the README.
KEPT_CONNECTIONS = {"CONN_MAX_AGE": 60, "CONN_HEALTH_CHECKS": True}
ACCOUNTS = 10_000
URL = os.environ["BENCH_URL"]
# What the product does against floods, if anything.
REMEDY = os.environ.get("BENCH_REMEDY")


def ping():
    """Return once the adapter is imported."""


def is_whole():
    """Return whether all processes of a worker that has run a task are up."""
    return True


def vacuum():
    with psycopg.connect(URL, autocommit=True) as connection:
        connection.execute("VACUUM (ANALYZE)")
        connection.execute("CHECKPOINT")


def record(enqueued_at):
    """Log the start of a task. This is all that a no-op task does."""
    os.write(_starts(), f"{time.time()} {enqueued_at}\n".encode())


def _rows():
    return apps.get_model("contenttypes.ContentType").objects


def _read(count):
    for _ in range(count):
        _rows().get(pk=1)


def _update():
    from tests.benchmarks.adapters.accounts import Account

    # Rows at random, so that the runs seldom wait for each other's locks.
    with transaction.atomic():
        first = 2 * random.randrange(ACCOUNTS // 2)
        for number in (first, first + 1):
            Account.objects.filter(pk=number).update(balance=F("balance") + 1)


def _call_service():
    _read(1)
    time.sleep(0.02)
    _read(1)


FAMILY = {
    "one query": partial(_read, 1),
    "three queries": partial(_read, 3),
    "ten queries": partial(_read, 10),
    "two updates in a transaction": _update,
    "two queries around a wait of 20 ms": _call_service,
}


def create_accounts():
    """Create the table that the family's updates write."""
    with psycopg.connect(URL, autocommit=True) as connection:
        connection.execute(
            "CREATE TABLE IF NOT EXISTS bench_account (id integer PRIMARY KEY, balance integer)"
        )
        rows = "INSERT INTO bench_account SELECT n, 0 FROM generate_series(0, %s) AS n ON CONFLICT DO NOTHING"
        connection.execute(rows, [ACCOUNTS])


def read_row(kind="one query"):
    """Do the work of a task of the `FAMILY` through the ORM, and log the end."""
    FAMILY[kind]()
    record(0)


def rate_in_a_loop(kind, runs):
    """Return how often a second one thread can do that without any queue."""
    return 1000 * runs / timed(lambda: [read_row(kind) for _ in range(runs)])[0]


def read_ten_rows(enqueued_at):
    """Make ten queries through the ORM, and log the end."""
    for _ in range(10):
        apps.get_model("contenttypes.ContentType").objects.get(pk=1)
    record(enqueued_at)


def parse_rows(rows):
    """Parse CSV in Python. Log each tenth, which gives a steady rate."""
    for _ in range(10):
        lines = (f"{number},customer {number},{number / 7:.2f}" for number in range(rows // 10))
        sum(float(row["amount"]) for row in csv.DictReader(lines, ["id", "name", "amount"]))
        record(0)


def sleep(seconds, enqueued_at):
    """Stand for a long task, without using the CPU. Log the start of a quiet run, or the end of a flood's."""
    if enqueued_at:
        record(enqueued_at)
    time.sleep(seconds)
    if not enqueued_at:
        record(0)


def hold(gate):
    """Log the start of a task, and keep its slot until the file `gate` exists."""
    record(0)
    while not os.path.exists(gate):
        time.sleep(0.02)


async def nap(seconds=0.1, enqueued_at=0):
    """Wait, and log as `sleep()` does. This is all that a waiting task does."""
    if enqueued_at:
        record(enqueued_at)
    await asyncio.sleep(seconds)
    if not enqueued_at:
        record(0)


@cache
def _starts():
    return os.open(os.environ["BENCH_STARTS"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def timed(function, *args, **kwargs):
    """Return the milliseconds that a call took, and its result."""
    began = time.perf_counter()
    result = function(*args, **kwargs)
    return 1000 * (time.perf_counter() - began), result


def setup_django(app=None, backend=None, others=(), **more):
    if settings.configured:  # a worker imports the adapter for its tasks
        return
    url = conninfo_to_dict(URL)
    database = {"NAME": url["dbname"], "USER": url["user"], "HOST": url["host"]}
    database |= KEPT_CONNECTIONS if "BENCH_DEFAULTS" in os.environ else {"CONN_MAX_AGE": None}
    if backend:
        more["TASKS"] = {"default": {"BACKEND": backend, "QUEUES": ["default", "slow"]}}
    backport = "django_tasks" if django.VERSION < (6,) else None
    chosen = dict(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}},
        INSTALLED_APPS=[name for name in ("django.contrib.contenttypes", backport, app, *others) if name],
        SECRET_KEY="only for benchmarks",
        **more,
    )
    os.environ.update(BENCH_DJANGO=json.dumps(chosen), DJANGO_SETTINGS_MODULE=f"{__name__}.django_settings")
    django.setup()


def chosen_settings():
    return json.loads(os.environ["BENCH_DJANGO"])


def concurrency_flags(slots):
    """Return the flag for `slots`. None leaves the number to the product."""
    return [] if slots is None else [f"--concurrency={slots}"]


def become_worker(slots, *flags):
    """Replace this process with the worker's command. `call_command()` would give an embedded worker."""
    command = [sys.executable, "-P", "-m", "django", "tenantfair_worker", *concurrency_flags(slots), *flags]
    os.execv(sys.executable, command)
