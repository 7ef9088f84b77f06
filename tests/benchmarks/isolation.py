"""What isolating tasks costs: `python -m tests.benchmarks.isolation`.

A worker in this process drains the same backlog with and without the resets between tasks, in alternating
rounds. The figure is the median ratio of this process's CPU time per run; the server's is not counted.
"""

from __future__ import annotations

import os
import statistics
import time
from contextlib import ExitStack
from unittest.mock import patch

import django
from django.db import connections

from example_project.devserver.postgres import PrivateServer

RUNS = 1000
TENANTS = 100
ROUNDS = 5
WITHOUT = {
    "tenantfair.execution.thread_locals.ThreadLocalWatch.is_clean": lambda _: True,
    "tenantfair.execution.connections.TaskConnections.before_task": lambda _: None,
    "tenantfair.execution.connections.TaskConnections.after_task": lambda _: None,
    "tenantfair.execution.connections.TaskConnections.close": lambda _: connections.close_all(),
    "tenantfair.execution.caches.SharedCaches.install": lambda _: None,
    "tenantfair.execution.caches.SharedCaches.close": lambda _: None,
    "tenantfair.execution.transactions.OpenTransactions.__init__": lambda _: None,
    "tenantfair.execution.transactions.OpenTransactions.roll_back_new": lambda _: [],
}


def seconds_per_run(task, args, *, isolated):
    from tenantfair import runs
    from tenantfair.worker import Worker

    runs.enqueue_many(runs.NewRun(task=task, args=args, tenant_id=n % TENANTS) for n in range(RUNS))
    with ExitStack() as stack:
        for target, nothing in ({} if isolated else WITHOUT).items():
            stack.enter_context(patch(target, nothing))
        started = time.process_time()
        Worker(until_idle=True, listen=False).run()
        return (time.process_time() - started) / RUNS


def measure():
    from django.core.management import call_command

    from tests.support import tasks, worker_tasks

    connections.settings["default"]["CONN_MAX_AGE"] = None
    call_command("migrate", verbosity=0)
    for name, *case in (
        ("no-op", tasks.add, [1]),
        ("uses a thread-local", worker_tasks.use_thread_local, []),
        ("one query", worker_tasks.session, []),
    ):
        rounds = [[seconds_per_run(*case, isolated=on) for on in (False, True)] for _ in range(ROUNDS)]
        ratio = statistics.median(on / off for off, on in rounds)
        off, on = (statistics.median(column) * 1e6 for column in zip(*rounds, strict=True))
        print(f"{name}: {ratio:.2f} times the CPU time ({off:.0f} to {on:.0f} µs a run)", flush=True)


if __name__ == "__main__":
    server = PrivateServer().start()
    try:
        os.environ.update(DATABASE_URL=server.url("postgres"), DJANGO_SETTINGS_MODULE="tests.settings")
        django.setup()
        measure()
    finally:
        server.stop()
