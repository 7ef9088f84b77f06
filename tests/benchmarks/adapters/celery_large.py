"""Celery in a Django project, with the tasks of `memory`."""

from tests.benchmarks.adapters.celery_django import app, install, work  # noqa: F401
from tests.benchmarks.adapters.large import run

large = app.task(name="large")(run)


def enqueue_large(kind, runs):
    for _ in range(runs):
        large.delay(kind)
