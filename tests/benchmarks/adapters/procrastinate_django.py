"""procrastinate as a Django app, with a synchronous task."""

from django.core.management import call_command

from tests.benchmarks.adapters import concurrency_flags, read_row, setup_django

setup_django("procrastinate.contrib.django")

from procrastinate.contrib.django import app  # noqa: E402


@app.task(name="reading")
def reading(kind="one query"):
    read_row(kind)


def install():
    call_command("migrate", verbosity=0)


def enqueue_reads(runs, kind="one query"):
    reading.batch_defer(*[{"kind": kind}] * runs)


def work(slots):
    call_command("procrastinate", "worker", *concurrency_flags(slots))
