"""Operators can read of both kinds of periodic task whether they fire, and what becomes of their runs."""

from datetime import timedelta

import pytest
from django.db.models.functions import Now
from django.utils import timezone

from tenantfair.models import PeriodicTask, Run
from tenantfair.periodic import fire_due, status
from tests.periodic.support import HERE, REPORT, at, configure, daily, row

pytestmark = pytest.mark.django_db

either_kind = pytest.mark.parametrize("kind", ["entry", "row"])


def define(settings, kind, **changes):
    if kind == "entry":
        configure(settings, a=daily(**changes))
    else:
        PeriodicTask.objects.filter(pk=row(**changes).pk).update(
            open_from=at("2020-01-01"), check_at=at("2020-01-01")
        )


def fire(*times):
    for time in times:
        fire_due(using="default", now=at(time))


def only():
    (found,) = status.schedules(using="default")
    return found


def finish(outcome, **where):
    Run.objects.filter(**where).update(status=outcome, finished_at=Now(), wake_at=None)


@either_kind
def test_a_tick_that_no_worker_fires_is_overdue_until_one_does(settings, kind):
    define(settings, kind)
    fire("2020-01-01 06:00")
    found = only()
    assert (found.task_path, found.tenant, found.error) == (REPORT, "acme", "")
    assert (found.last_tick, found.next_tick) == (at("2020-01-01 06:00"), at("2020-01-02 06:00"))
    assert found.is_overdue

    fire_due(using="default")
    assert not only().is_overdue


def test_an_entry_that_no_worker_has_seen_is_not_overdue(settings):
    configure(settings, a=daily())
    assert (only().is_known, only().is_overdue) == (False, False)
    assert only().next_tick > timezone.now() - timedelta(minutes=1)


@pytest.mark.parametrize("missed", ["once", "skip"])
def test_the_error_of_a_callable_is_stored_until_the_entry_fires(settings, missed):
    configure(settings, a=daily(tenants=f"{HERE}.raises", missed=missed))
    fire("2020-01-01 06:00", "2020-01-01 07:00", "2020-01-01 08:00")
    assert (only().error, only().tenant) == ("LookupError", None)

    configure(settings, a=daily(tenants=f"{HERE}.three", missed=missed))
    fire("2020-01-02 06:00")
    assert only().error == ""
    assert [run.outcome for run in only().last_runs] == ["open"] * 3


@pytest.mark.parametrize("fault", [{"task": f"{HERE}.gone"}, {"tenants": f"{HERE}.raises"}])
def test_the_error_of_a_fan_out_that_skips_ends_with_the_remedy_and_needs_no_tick(settings, fault):
    mended = daily(tenants=f"{HERE}.three", missed="skip")
    configure(settings, a=mended | fault)
    fire("2020-01-01 06:00", "2020-01-01 07:00")
    assert only().error

    configure(settings, a=mended)
    fire("2020-01-01 08:00")
    assert (only().error, Run.objects.count()) == ("", 0)


def test_the_error_of_a_task_that_is_gone_ends_with_the_remedy_and_needs_no_tick(settings):
    configure(settings, a=daily(task=f"{HERE}.gone"))
    assert "names no task" in only().error
    fire("2020-01-01 05:00")
    configure(settings, a=daily())
    assert "names no task" in only().error, "as the workers found it"
    fire("2020-01-01 05:01")
    assert only().error == ""


@either_kind
def test_it_is_failing_after_three_failed_runs_and_until_one_completes(settings, kind):
    define(settings, kind)
    fire("2020-01-01 06:00")
    finish("completed")
    seen = []
    for day in range(2, 14):
        fire(f"2020-01-{day:02} 06:00")
        seen.append(only().is_failing)
        finish("failed", finished_at=None)
    assert seen == [False] * 3 + [True] * 9
    assert [run.tick.day for run in only().last_runs] == list(range(13, 3, -1))

    finish("completed", tick=at("2020-01-13 06:00"))
    assert not only().is_failing
    Run.objects.filter(status="completed").delete()
    assert not only().is_failing, "a pruned run may have completed"


def test_a_fan_out_is_not_failing_while_one_tenant_completes(settings):
    configure(settings, a=daily(tenants=f"{HERE}.three"))
    fire("2020-01-01 06:00")
    Run.objects.update(failures=1)
    assert only().is_failing
    finish("completed", tenant_id="7")
    assert not only().is_failing


def test_rows_in_trouble_are_found_among_more_than_are_read(monkeypatch):
    monkeypatch.setattr(status, "ROWS_PER_PROBE", 2)
    for number in range(10):
        row(tenant=f"t{number}")
    failing, gone = row(name="failing"), row(name="gone", task=f"{HERE}.gone")
    row(name="disabled", enabled=False, last_error="old")
    fire("2090-01-01 06:00")
    finish("failed", tenant_id="acme")
    PeriodicTask.objects.filter(tenant="acme").update(check_at=at("2091-01-01"))

    found = status.schedules(using="default")

    assert len(found) == 4
    assert [each.row_id for each in found if each.is_failing] == [failing.pk]
    assert [each.row_id for each in found if each.error] == [gone.pk]
