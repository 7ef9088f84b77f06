"""procrastinate as a Django app, with the tasks of `memory`."""

from tests.benchmarks.adapters.large import run
from tests.benchmarks.adapters.procrastinate_django import app, install, work  # noqa: F401

large = app.task(name="large")(run)


def enqueue_large(kind, runs):
    large.batch_defer(*[{"kind": kind}] * runs)
