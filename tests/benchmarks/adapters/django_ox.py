"""django-ox, which polls once a second when it is idle."""

import time

from django.core.management import call_command
from django.db import transaction
from django.tasks import task

from tests.benchmarks.adapters import concurrency_flags, read_row, record, setup_django

setup_django("django_ox", "django_ox.backend.OxBackend")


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
    call_command("ox_worker", *concurrency_flags(slots))
