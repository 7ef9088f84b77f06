"""A Celery project that takes over 100 MB to load. BENCH_BROKER chooses the worker, which gets no tuning."""

import os
import sys

from django.core.management import call_command

from tests.benchmarks.adapters import become_worker, celery, setup_django
from tests.benchmarks.adapters.celery import app, enqueue_backlog  # noqa: F401

IS_OURS = os.environ["BENCH_BROKER"] == "tenantfair://"
HEAVY = "tests.benchmarks.adapters.heavy_app"
if IS_OURS:
    setup_django("tenantfair", others=[HEAVY], TENANTFAIR={"CELERY": {"APP": f"{celery.__name__}.app"}})
else:
    setup_django(others=[HEAVY])


def install():
    call_command("migrate", verbosity=0)


def work():
    if IS_OURS:
        become_worker(None)
    os.execv(sys.executable, [sys.executable, "-P", "-m", "celery", "-A", __name__, "worker", "-c", "8"])
