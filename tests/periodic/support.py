"""Tasks, callables and shorthands for the tests of periodic tasks."""

from datetime import UTC, datetime

from django.db import connection

from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.models import PeriodicTask, Run
from tests.support.worker_parts import GATES

HERE = "tests.periodic.support"
REPORT = f"{HERE}.report"


@task
def report(days=1):
    return days


@task_options(unique_key=lambda: "only")
@task
def single():
    return None


def not_a_task():
    raise AssertionError("must never be called")


def three():
    return ["acme", "globex", 7]


def many():
    return (f"tenant-{number}" for number in range(10_000))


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
