"""Tasks, callables and shorthands for the tests of periodic tasks."""

from collections import Counter
from contextlib import contextmanager
from datetime import UTC, datetime
from unittest import mock

from django.db import connection

from tenantfair import metrics
from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.models import PeriodicTask, Run
from tests.support.worker_parts import GATES

HERE = "tests.periodic.support"
REPORT = f"{HERE}.report"
# What `listed()` returns.
LISTED = []


@task
def report(days=1):
    return days


@task_options(unique_key=lambda: "only")
@task
def single():
    return None


@task_options(unique_key=lambda: 1 / 0)
@task
def keyed_badly():
    return None


def wait_for_key(gate):
    GATES[f"{gate} asked"].set()
    GATES.wait(gate)
    return "only"


@task_options(unique_key=wait_for_key)
@task
def keyed_slowly(gate):
    return None


@task(takes_context=True)
def read_tick(context):
    seen = [*(context.state or []), str(context.tick)]
    if len(seen) == 1:
        context.yield_(state=seen)
    return seen


def not_a_task():
    raise AssertionError("must never be called")


def three():
    return ["acme", "globex", 7]


def listed():
    return list(LISTED)


def untidy():
    return ["acme", "", None, " secret ", "acme", "globex"]


def raises():
    raise LookupError("no tenants today")


def raises_a_novel():
    raise LookupError("x" * 10**7)


def exits():
    raise SystemExit(3)


def one_string():
    return "acme"


def bad_query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1 / 0")


def slow():
    GATES["tenants asked"].set()
    GATES.wait("tenants")
    return ["slow"]


def at(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


def configure(settings, **entries):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "PERIODIC": entries}


def daily(**changes):
    entry = {"task": REPORT, "cron": "0 6 * * *", "timezone": "UTC", "tenant": "acme"}
    if "tenants" in changes:
        del entry["tenant"]
    if "every" in changes:
        del entry["cron"]
    return entry | changes


def row(**changes):
    return PeriodicTask.objects.create(**{"name": "daily", **daily(**changes)})


def fired():
    """Return the tenant and the tick of each run that has not started."""
    return list(Run.objects.order_by("pk").values_list("tenant_id", "wake_at"))


@contextmanager
def counting():
    """Yield the increments of the two periodic counters in the block, by result."""
    counted = {"runs": Counter(), "ticks": Counter()}

    def increment(name, amount=1, **labels):
        counted[name.split("_")[2]][labels["result"]] += amount
        real(name, amount, **labels)

    real = metrics.increment
    with mock.patch.object(metrics, "increment", increment):
        yield counted
