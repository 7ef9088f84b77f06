"""A periodic task of either kind is a problem while it does not fire, or while its runs all fail."""

from datetime import timedelta

import pytest
from django.db import connection
from django.utils import timezone

from tenantfair import monitoring, runs
from tenantfair.models import Partition, PeriodicTask, PeriodicTick, Run, WorkerStatus
from tenantfair.monitoring.findings import PROBLEM_KINDS, WARNING_KINDS
from tenantfair.periodic import by_hand, fire_due
from tenantfair.testing import drain
from tests.support import tasks
from tests.support.factories import run_in
from tests.support.monitoring.figures import add_runs, ago
from tests.support.monitoring.worker_rows import report_worker

ADD = tasks.add.module_path
DAY = timedelta(days=1)
CUSTOMERS = {}


def customers():
    return CUSTOMERS["all"]


@pytest.fixture(autouse=True)
def worker(db):
    report_worker()


@pytest.fixture
def entry(settings, request):
    daily = {"task": ADD, "args": [1], "every": DAY, "tenants": f"{__name__}.customers"}
    daily["missed"] = getattr(request, "param", "once")
    settings.TENANTFAIR = {**settings.TENANTFAIR, "PERIODIC": {"digest": daily}}


def row(**columns):
    values = {"tenant": "acme", "name": "acme's", "task": ADD, "args": [1], "every": 86_400}
    return PeriodicTask.objects.create(**values | columns)


def found(find=monitoring.problems, tenant=None):
    among = tenant and Partition.objects.filter(pk=tenant)
    kinds = [kind for kind in PROBLEM_KINDS + WARNING_KINDS if kind.startswith("schedule")]
    return {each.kind: each for each in find(figures=monitoring.read(among=among), kinds=kinds)}


def test_an_entry_whose_callable_raises_is_a_problem_until_it_fires(entry, monkeypatch):
    fire_due(using="default", now=timezone.now() - 2 * DAY)
    fire_due(using="default")
    problem = found()["schedule_not_firing"]
    assert problem.message == f"The periodic task 'digest' of {ADD} does not fire: KeyError."

    monkeypatch.setitem(CUSTOMERS, "all", ["acme"])
    fire_due(using="default")

    assert not found()


@pytest.mark.parametrize("entry", ["skip"], indirect=True)
def test_a_daily_entry_that_skips_is_well_once_it_is_mended_and_run_by_hand(entry, monkeypatch):
    fire_due(using="default")
    PeriodicTick.objects.update(last_error="KeyError")
    fire_due(using="default")
    assert found().keys() == {"schedule_not_firing"}

    monkeypatch.setitem(CUSTOMERS, "all", [])
    by_hand.fire_entry("digest")

    assert not found()


def test_an_entry_that_the_workers_lack_is_a_warning(entry):
    assert (found().keys(), found(monitoring.warnings).keys()) == (set(), {"schedule_unknown"})

    fire_due(using="default")

    assert not found(monitoring.warnings)


def test_a_row_whose_task_is_gone_is_a_warning_about_its_tenant_until_it_is_fixed():
    add_runs(["acme", "globex"], 1, "scheduled")
    gone = row(task="shop.gone")
    fire_due(using="default")

    assert not found()
    problem = found(monitoring.warnings)["schedule_not_firing"]
    assert (problem.pk, "cannot be imported" in problem.error, "acme" in problem.message) == (
        gone.pk,
        True,
        False,
    )
    assert (found(tenant="acme").keys(), found(tenant="globex").keys()) == ({"schedule_not_firing"}, set())

    gone.task = ADD
    gone.save()
    assert not found() | found(monitoring.warnings)


def test_an_overdue_tick_is_a_problem_unless_no_worker_is_alive():
    row(every=60, open_from=ago(600), check_at=ago(600))
    assert found()["schedule_not_firing"].since < ago(500)

    WorkerStatus.objects.all().delete()
    assert not found()


def test_a_tick_that_a_quota_kept_out_is_a_warning():
    row(last_error="the tick was skipped, because the tenant's backlog was full")

    assert not found()
    assert "backlog was full" in found(monitoring.warnings)["schedule_skipping"].message


def test_a_daily_row_whose_run_failed_is_a_warning_until_a_run_completes():
    row(open_from=ago(2 * 86_400), check_at=ago(60))
    fire_due(using="default")
    errors = [{"exception_class_path": "builtins.OSError", "traceback": ""}]
    Run.objects.update(status="failed", wake_at=None, finished_at=ago(20 * 3600), errors=errors)
    assert found(monitoring.warnings)["schedule_failing"].error == "builtins.OSError"

    runs.retry(Run.objects.get().run_id)
    drain()

    assert not found() | found(monitoring.warnings)


def test_a_run_that_has_absorbed_several_ticks_counts_once():
    earlier, latest = run_in("completed", tick=ago(600)), run_in("scheduled", failures=1, tick=ago(300))
    row(last_runs=[str(run.run_id) for run in (latest, latest, latest, earlier)])
    assert not found() | found(monitoring.warnings)

    Run.objects.filter(pk=earlier.pk).update(status="failed")
    assert found(monitoring.warnings).keys() == {"schedule_failing"}


def test_a_role_that_may_not_read_them_is_told_so():
    row(last_error="broken")
    with connection.cursor() as cursor:
        cursor.execute("CREATE ROLE schedule_reader")
        cursor.execute("GRANT SELECT ON ALL TABLES IN SCHEMA public TO schedule_reader")
        cursor.execute("REVOKE ALL ON tenantfair_periodictask FROM schedule_reader")
        cursor.execute("SET LOCAL ROLE schedule_reader")

    assert (found().keys(), found(monitoring.warnings).keys()) == (set(), {"schedules_unchecked"})


def test_broken_rows_of_two_tenants_are_a_problem():
    for tenant in ("acme", "globex"):
        row(tenant=tenant, last_error="broken", last_runs=[str(run_in("failed").run_id)])

    assert found().keys() == {"schedule_not_firing", "schedule_failing"}
