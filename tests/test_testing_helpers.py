"""A host's test can let time pass and assert what was enqueued, inside `TestCase`."""

from __future__ import annotations

from datetime import datetime, timedelta

import pytest
from django.test import TestCase
from django.utils import timezone

from tenantfair import policy, runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import InvalidTask, task
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Run
from tenantfair.testing import assert_enqueued, assert_not_enqueued, drain, enqueued, make_context
from tests.support.tasks import add

HOUR = timedelta(hours=1)


@task_options(retry_backoff=600)
@task
def fails():
    raise ValueError


@task(takes_context=True)
def hourly(context):
    context.snooze(delay=HOUR)


@task
def parent():
    add.enqueue(1)


class PassingTime(TestCase):
    def test_a_scheduled_run_starts_at_its_time(self):
        due = timezone.now() + HOUR
        runs.enqueue(add, args=[1], tenant_id="acme", run_after=due)

        assert drain() == drain(now=due - timedelta(microseconds=1)) == []
        assert len(drain(now=due)) == 1

    def test_each_retry_counts_from_the_attempt_before(self):
        run_id = runs.enqueue(fails, tenant_id="acme")

        attempts = [len(drain(now=timedelta(minutes=minutes))) for minutes in (9, 11, 29, 31, 69, 71)]

        assert (attempts, runs.get(run_id).state) == ([1, 1, 0, 1, 0, 1], "failed")

    def test_a_run_that_always_snoozes_or_is_abandoned_comes_to_rest(self):
        runs.enqueue(hourly, tenant_id="acme")
        assert len(drain(now=5.5 * HOUR)) == 6

        Run.objects.update(task_path="gone.task")
        assert 1 < len(drain(now=7 * HOUR)) < 70

    def test_a_rate_allows_the_starts_of_the_time_that_passes(self):
        policy.synchronize()
        policy.configure("acme", rate="1/h", burst=1)
        runs.enqueue_many(runs.NewRun(task=add, args=[1], tenant_id="acme") for _ in range(8))

        assert [len(drain(now=hours * HOUR)) for hours in (3.5, 3.5, 5.5, 24)] == [4, 0, 2, 2]

    def test_a_rate_does_not_hide_retries(self):
        policy.synchronize()
        policy.configure("acme", rate="10/m", burst=1)
        run_id = runs.enqueue(fails, tenant_id="acme")

        assert (len(drain(now=2 * HOUR)), runs.get(run_id).state) == (4, "failed")

    def test_a_time_in_the_past_still_runs_what_is_due(self):
        runs.enqueue(parent, tenant_id="acme")
        assert len(drain(now=timezone.now() - HOUR)) == 2

    def test_the_present_holds_again_afterwards(self):
        runs.enqueue(add, args=[1], tenant_id="acme", run_after=3 * HOUR)
        assert drain(now=2 * HOUR) == []
        runs.enqueue(add, args=[2], tenant_id="acme")
        runs.enqueue(add, args=[3], tenant_id="acme", run_after=HOUR)
        assert [outcome.lease.args for outcome in drain()] == [[2]]

    def test_without_time_zones(self):
        with self.settings(USE_TZ=False):
            runs.enqueue(hourly, tenant_id="acme")
            assert len(drain(now=2.5 * HOUR)) == 3

    def test_a_bad_time_is_refused(self):
        for now in (datetime(2030, 1, 1), "tomorrow", 60, -HOUR):
            with pytest.raises(InvalidRun, match="now"):
                drain(now=now)


class Assertions(TestCase):
    def setUp(self):
        self.ids = [
            runs.enqueue(add, args=[1], tenant_id=7),
            runs.enqueue(add, args=[2], kwargs={"right": 3}, tenant_id="acme"),
            runs.enqueue(parent, tenant_id=runs.TENANTLESS),
        ]

    def test_runs_are_found_by_task_tenant_and_arguments(self):
        def found(*task, **filters):
            return [self.ids.index(run.run_id) for run in enqueued(*task, **filters)]

        assert (found(), found(add), found(tenant_id=runs.TENANTLESS)) == ([0, 1, 2], [0, 1], [2])
        assert (found(for_tenant(add, 7)), found(add, tenant_id="acme")) == ([0], [1])
        assert (found(args=(2,)), found(args=[]), found(add, kwargs={})) == ([1], [2], [0])

    def test_assertions_count_exactly_and_show_what_was_enqueued(self):
        assert assert_enqueued(add, tenant_id="acme")[0].run_id == self.ids[1]
        assert_not_enqueued(parent, tenant_id="acme")

        with pytest.raises(
            AssertionError, match=r"(?s)tenant_id='globex', found 0.*tenant_id='acme' args=\[2\]"
        ):
            assert_enqueued(add, tenant_id="globex")
        with pytest.raises(AssertionError, match="found 2"):
            assert_enqueued(add)
        with pytest.raises(AssertionError, match="found 1"):
            assert_not_enqueued(parent)

    def test_a_mistake_does_not_pass_as_nothing_enqueued(self):
        with pytest.raises(InvalidTask):
            assert_not_enqueued(add.func)
        with pytest.raises(TypeError):
            assert_not_enqueued(add, tennant="acme")


@pytest.mark.django_db
@pytest.mark.parametrize("owner", ["acme", "holding", "queue"])
def test_a_rate_that_was_used_in_the_future_allows_a_start_at_present(owner):
    policy.synchronize()
    policy.configure("acme", parent="holding")
    if owner == "queue":
        policy.limit_queue("default", rate="1/h")
    else:
        policy.configure(owner, rate="1/h")
    runs.enqueue_many([runs.NewRun(task=add, args=[1], tenant_id="acme")] * 9)

    assert [len(drain(now=now)) for now in (2.5 * HOUR, None, None)] == [3, 1, 0]


def test_a_context_can_have_a_tick():
    tick = timezone.now()
    assert make_context(add, tick=tick).tick == tick
