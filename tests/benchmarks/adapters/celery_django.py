"""Celery in a Django project, whose connections it then manages."""

from django.core.management import call_command

from tests.benchmarks.adapters import read_row, setup_django

setup_django()

from tests.benchmarks.adapters.celery import app, work  # noqa: E402, F401


@app.task(name="reading")
def reading():
    read_row()


def install():
    call_command("migrate", verbosity=0)


def enqueue_reads(runs):
    for _ in range(runs):
        reading.delay()
