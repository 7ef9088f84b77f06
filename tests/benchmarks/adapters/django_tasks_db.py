"""django-tasks-db, which polls once a second when it is idle."""

import threading
import time

from django.core.management import call_command
from django.db import transaction
from django.tasks import task

from tests.benchmarks.adapters import read_row, record, setup_django

setup_django("django_tasks_db", "django_tasks_db.DatabaseBackend")


@task
def noop(enqueued_at):
    record(enqueued_at)


@task
def reading(kind="one query"):
    read_row(kind)


def install():
    call_command("migrate", verbosity=0)


@transaction.atomic
def enqueue_backlog(runs):
    for _ in range(runs):
        noop.enqueue(0)


@transaction.atomic
def enqueue_reads(runs, kind="one query"):
    for _ in range(runs):
        reading.enqueue(kind)


def enqueue_one():
    noop.enqueue(time.time())


def work(slots):
    """Run one worker in each thread, since a worker of django-tasks-db runs one task at a time."""
    from django_tasks_db.management.commands.db_worker import Worker

    for number in range(slots or 1):
        worker = Worker(
            queue_names=["default"],
            excluded_queue_names=[],
            backend_name="default",
            interval=1,
            batch=False,
            startup_delay=False,
            max_tasks=None,
            worker_id=f"worker{number}",
        )
        threading.Thread(target=worker.run, daemon=True).start()
