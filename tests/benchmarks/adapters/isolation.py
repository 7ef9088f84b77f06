"""A tenantfair worker in this process, with and without the resets between tasks."""

import threading
import time
from contextlib import ExitStack
from unittest.mock import patch

from django.db import connection, connections

from tests.benchmarks.adapters.ours import enqueue_backlog, install, noop, task  # noqa: F401

_WITHOUT_RESETS = {
    "isolation.ThreadLocalWatch.is_clean": lambda _: True,
    "connections.TaskConnections.before_task": lambda _: None,
    "connections.TaskConnections.after_task": lambda _: None,
    "connections.TaskConnections.close": lambda _: connections.close_all(),
    "isolation.SharedCaches.install": lambda _: None,
    "isolation.SharedCaches.close": lambda _: None,
    "connections.OpenTransactions.__init__": lambda _: None,
    "connections.OpenTransactions.roll_back_new": lambda _: [],
}
_local = threading.local()


@task
def use_thread_local():
    _local.value = 1


@task
def query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")


def cpu_per_run(task_name, runs, resets):
    """Drain a backlog, and return this process's CPU time for each run in milliseconds."""
    from tenantfair.worker import Worker

    enqueue_backlog(runs, globals()[task_name])
    with ExitStack() as stack:
        for target, nothing in ({} if resets else _WITHOUT_RESETS).items():
            stack.enter_context(patch(f"tenantfair.execution.{target}", nothing))
        began = time.process_time()
        Worker(until_idle=True, listen=False).run()
        return 1000 * (time.process_time() - began) / runs
