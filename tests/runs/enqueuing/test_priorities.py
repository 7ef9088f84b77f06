"""A priority is stored with its run, stays with it, and orders the due runs of its tenant."""

import math
from datetime import timedelta

import pytest

from tenantfair import runs
from tenantfair.backend import for_tenant
from tenantfair.compat import InvalidTask, signals, task_backends
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Run
from tenantfair.runs import NewRun
from tenantfair.testing import drain
from tests.support import tasks

pytestmark = pytest.mark.django_db


def test_every_way_to_enqueue_stores_the_priority_and_the_highest_starts_first():
    urgent = tasks.echo.using(priority=50)
    for_tenant(tasks.echo, "a").enqueue(0)
    for_tenant(tasks.echo, "a").using(priority=-100).enqueue(-100)
    for_tenant(tasks.echo.using(priority=7.0), "a").enqueue(7)
    runs.enqueue(tasks.echo, args=[100], tenant_id="a", priority=100)
    runs.enqueue(urgent, args=[0], tenant_id="a", priority=0)
    runs.enqueue_many(
        [
            NewRun(task=urgent, args=[50], tenant_id="a"),
            NewRun(task=urgent, args=[-3], tenant_id="a", priority=-3),
        ]
    )

    started = [(outcome.lease.priority, *outcome.lease.args) for outcome in drain()]

    assert started == [(priority, priority) for priority in (100, 50, 7, 0, 0, -3, -100)]


def test_results_and_signals_have_the_priority_of_the_run():
    seen = []

    def note(task_result, **_):
        seen.append(task_result.task.priority)

    sent = (signals.task_enqueued, signals.task_started, signals.task_finished)
    for signal in sent:
        signal.connect(note)
    try:
        result = for_tenant(tasks.echo, "a").using(priority=9).enqueue()
        drain()
    finally:
        for signal in sent:
            signal.disconnect(note)

    assert seen == [9, 9, 9]
    assert tasks.echo.get_result(result.id).task.priority == 9


def test_the_priority_outlasts_a_retry_a_snooze_and_a_signal():
    failing = runs.enqueue(tasks.fail, tenant_id="a", priority=1)
    snoozing = runs.enqueue(tasks.snooze_until, args=["2999-01-01T00:00Z"], tenant_id="a", priority=2)
    waiting = runs.enqueue(tasks.approval, tenant_id="a", priority=3)
    drain()
    runs.signal(waiting, "yes")

    views = [runs.get(run_id) for run_id in (failing, snoozing, waiting)]

    assert [(view.state, view.priority) for view in views] == [
        ("scheduled", 1),
        ("scheduled", 2),
        ("queued", 3),
    ]


def test_a_priority_does_not_start_a_run_before_it_is_due():
    runs.enqueue(tasks.echo, tenant_id="a", priority=100, run_after=timedelta(hours=1))

    assert drain() == []


@pytest.mark.parametrize("bad", [101, -101, 2**70, 1.5, math.nan, math.inf, True, "5", [1]], ids=repr)
def test_a_bad_priority_is_a_typed_error_and_nothing_is_written(bad):
    with pytest.raises(InvalidTask, match="between -100 and 100"):
        tasks.echo.using(priority=bad)
    with pytest.raises(InvalidRun, match="between -100 and 100"):
        runs.enqueue_many(NewRun(task=tasks.echo, tenant_id="a", priority=each) for each in (1, bad))

    assert not Run.objects.exists()


def test_the_legacy_engine_refuses_a_priority_with_the_remedy(settings):
    urgent = tasks.echo.using(priority=1)
    settings.TENANTFAIR = {"TENANT_MODE": "none"}

    assert not task_backends["default"].supports_priority
    with pytest.raises(InvalidTask, match=r"ENGINE.*tenant_fair"):
        urgent.enqueue()
    with pytest.raises(InvalidRun, match=r"ENGINE.*tenant_fair"):
        runs.enqueue(tasks.echo, priority=-1)
    runs.enqueue(tasks.echo, priority=0)
    assert [outcome.lease.priority for outcome in drain()] == [0]


def test_invalid_settings_do_not_keep_a_task_from_being_defined(settings):
    settings.TENANTFAIR = {"CONCURRENCY": "many"}

    assert tasks.echo.using(priority=1).priority == 1
