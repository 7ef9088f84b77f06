"""The task of the `celery` adapter, with tenantfair as its broker and its worker, for 100 tenants."""

from itertools import cycle

from django.core.management import call_command
from django.db import transaction

from tests.benchmarks.adapters import become_worker, celery, setup_django
from tests.benchmarks.adapters.celery import enqueue_one  # noqa: F401

_tenants = cycle(f"t{number}" for number in range(100))


def tenant_of(name, args, kwargs):
    return next(_tenants)


setup_django(
    "tenantfair",
    "tenantfair.backend.TenantFairBackend",
    TENANTFAIR={
        "POOL": "threads",
        "CELERY": {"APP": f"{celery.__name__}.app", "TENANT": f"{__name__}.tenant_of"},
    },
)


def install():
    call_command("migrate", verbosity=0)


def enqueue_backlog(runs):
    with transaction.atomic():
        celery.enqueue_backlog(runs)


def work(slots):
    become_worker(slots)
