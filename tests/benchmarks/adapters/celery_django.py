"""Celery in a Django project, whose connections it then manages."""

import time

from django.core.management import call_command

from tests.benchmarks.adapters import parse_rows, read_row, read_ten_rows, setup_django

setup_django()

from tests.benchmarks.adapters.celery import app, work  # noqa: E402, F401


@app.task(name="reading")
def reading(kind="one query"):
    read_row(kind)


@app.task(name="importing")
def importing(rows):
    parse_rows(rows)


@app.task(name="reporting")
def reporting(enqueued_at):
    read_ten_rows(enqueued_at)


def install():
    call_command("migrate", verbosity=0)


def enqueue_imports(tenant, runs, rows):
    for _ in range(runs):
        importing.delay(rows)


def enqueue_report(tenant):
    reporting.delay(time.time())


def enqueue_reads(runs, kind="one query"):
    for _ in range(runs):
        reading.delay(kind)
