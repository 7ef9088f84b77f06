"""A project under steady load, with a web process and a worker that a test starts and stops.

Its tasks write their starts and ends to a ledger, by the database's clock.
"""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta

import serving

serving.configure(
    __name__,
    LOGGING={"version": 1, "loggers": {"tenantfair": {"level": "ERROR"}}},
    TENANTFAIR={
        "DEFAULTS": "0.9",
        "DEFAULT_MAX_ACTIVE_RUNS": 2,
        "PERIODIC": {"entry": {"task": "site_rolling.tick", "every": 1, "tenant": "entry"}},
    },
)

# ruff: noqa: E402
from django.core.management import call_command
from django.db import connection, transaction

from tenantfair import doctor, policy, runs
from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.exceptions import SchemaMismatch
from tenantfair.models import PeriodicTask, Run
from tenantfair.worker import Worker

BACKLOG = 30
urlpatterns = []
threads = ThreadPoolExecutor()
running = {}
may_end = threading.Event()


@contextmanager
def recorded(context):
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO ledger (run_id) VALUES (%s) RETURNING id", [context.task_result.id])
        (line,) = cursor.fetchone()
        try:
            time.sleep(0.03)  # long enough for runs to overlap
            yield
        finally:
            cursor.execute("UPDATE ledger SET ended = clock_timestamp() WHERE id = %s", [line])


@task(takes_context=True)
def plain(context):
    with recorded(context):
        pass


@task(takes_context=True)
def tick(context):
    with recorded(context):
        pass


@task(takes_context=True)
def long(context):
    with recorded(context):
        may_end.wait(600)


@task_options(retry_limit=1, retry_backoff=0)
@task(takes_context=True)
def fails_once(context):
    with recorded(context):
        if not context.task_result.errors:
            raise ValueError("the first attempt")


@task(takes_context=True)
def snoozes_once(context):
    with recorded(context):
        if context.state is None:
            context.checkpoint("half")
            context.snooze(delay=timedelta(0))


def install():
    call_command("migrate", "tenantfair", verbosity=0)
    policy.synchronize()
    policy.put_override("group", 3)
    for member in ("member 1", "member 2"):
        policy.configure(member, parent="group")
    PeriodicTask.objects.create(tenant="row", name="row", task=tick.module_path, every=1)


def enqueue_long():
    runs.enqueue(long, tenant_id="alone")


def end_long():
    may_end.set()


def serve_requests(stopped):
    """Keep a backlog, enqueued in each of the three ways, and return the ids of its runs."""
    ids = []
    for number in itertools.count():
        while Run.objects.filter(finished_at=None).count() > BACKLOG and not stopped.wait(0.05):
            pass
        if stopped.is_set():
            return ids
        tenant = ("alone", "member 1", "member 2")[number % 3]
        with transaction.atomic():
            ids.append(runs.enqueue(fails_once, tenant_id=tenant))
        ids += runs.enqueue_many([runs.NewRun(task=plain, tenant_id=tenant)] * 2)
        ids.append(runs.enqueue(snoozes_once, tenant_id=tenant, unique_key=number % 5))


def start_web():
    stopped = threading.Event()
    running["web"] = stopped.set, threads.submit(serve_requests, stopped)


def start_worker(name):
    worker = Worker(worker_id=name, concurrency=7, interval=0.2)
    running["worker"] = worker.stop, threads.submit(worker.run)


def ended():
    """Return how the web process and the worker have ended, if they have done so unasked."""
    return {name: repr(future.exception()) for name, (_, future) in running.items() if future.done()}


def stop(name):
    ask_to_stop, future = running.pop(name)
    ask_to_stop()
    return future.result()


def refuses_to_start():
    try:
        Worker(until_idle=True).run()
    except SchemaMismatch:
        return True
    return False


def grave_findings():
    return [finding.id for finding in doctor.examine().findings if finding.severity is doctor.Severity.GRAVE]
