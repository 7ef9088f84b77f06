"""Wherever the Python API takes a duration, it takes text too."""

from argparse import ArgumentTypeError
from datetime import timedelta

import pytest
from django.utils import timezone

from tenantfair import runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import InvalidTask, task
from tenantfair.exceptions import InvalidOption, InvalidRun, WaitTimeout
from tenantfair.management.values import time_or_age
from tenantfair.models import Run
from tenantfair.monitoring import Thresholds
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.support.tasks import add


@task(takes_context=True)
def snoozes(context):
    if not context.state:
        context.snooze(delay="2 hours", state=True)


def test_task_options():
    options = task_options(
        timeout="5m", retry_backoff="30s", expires="1 day", debounce="500ms", unique_key=max
    )(add).options

    assert (options.timeout, options.retry_backoff, options.expires, options.debounce) == (
        300,
        30,
        86_400,
        0.5,
    )
    with pytest.raises(InvalidTask, match=r"timeout.*minutes or months"):
        task_options(timeout="5M")


def test_thresholds():
    assert Thresholds(max_wait="5 min") == Thresholds(max_wait=timedelta(minutes=5))
    with pytest.raises(InvalidOption, match="has no unit"):
        Thresholds(max_wait="5")


def test_the_times_of_a_worker():
    config = Worker(interval="250ms", drain_timeout=timedelta(minutes=1)).config

    assert (config.interval, config.drain_timeout) == (0.25, 60)


@pytest.mark.django_db
def test_delays():
    runs.enqueue(task=add, args=[1, 2], tenant_id="acme", run_after="2h", expires="1h")
    for_tenant(add.using(run_after="2h"), "acme").enqueue(1, 2)
    for_tenant(snoozes, "acme").enqueue()

    drain(now="1h")
    assert not Run.objects.filter(status="completed").exists()
    drain(now="2h 30m")
    assert Run.objects.filter(status="completed").count() == 3


@pytest.mark.django_db(transaction=True)
def test_ages_and_time_limits():
    yesterday = timezone.now() - timedelta(days=1)
    Run.objects.create(tenant_id="acme", task_path="t.t", status="completed", finished_at=yesterday)
    waiting = Run.objects.create(tenant_id="acme", task_path="t.t", status="waiting", enqueued_at=yesterday)

    with pytest.raises(WaitTimeout):
        runs.wait(waiting.run_id, timeout="1ms")
    assert [runs.prune(older_than=age).deleted for age in ("2 days", "12h")] == [0, 1]
    assert [
        runs.cancel_many(tenant_id=runs.ALL_TENANTS, before=age).changed for age in ("2 days", "12h")
    ] == [0, 1]


@pytest.mark.django_db
@pytest.mark.parametrize("age", [7, "7"])
def test_an_age_needs_a_unit(age):
    with pytest.raises(InvalidRun, match="older_than must be a timedelta or text"):
        runs.prune(older_than=age)


@pytest.mark.django_db
@pytest.mark.parametrize("text", ["09:00:00", " 9:00:00.5 "])
def test_a_time_of_day_is_refused_where_a_moment_is_allowed_too(text):
    for call in (
        lambda: runs.enqueue(add, args=[1, 2], tenant_id="acme", run_after=text),
        lambda: runs.enqueue(add, args=[1, 2], tenant_id="acme", expires=text),
        lambda: runs.cancel_many(tenant_id=runs.ALL_TENANTS, before=text),
        lambda: drain(now=text),
    ):
        with pytest.raises(InvalidRun, match="time of day"):
            call()
    with pytest.raises(InvalidTask, match="time of day"):
        add.using(run_after=text)
    with pytest.raises(ArgumentTypeError, match="time of day"):
        time_or_age(text)

    assert add.using(run_after="1 day, 9:00:00").run_after == timedelta(hours=33)
