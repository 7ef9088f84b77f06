"""`RetryAfter` retries a Celery task: on a worker, with a hold, and in eager mode."""

import pickle
from datetime import timedelta

import pytest
from django.utils import timezone

from tenantfair import runs
from tenantfair.exceptions import RetryAfter
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.contrib.celery.keyed import app, call, call_with_autoretry, calls, keyed_project  # noqa: F401

pytestmark = [
    pytest.mark.django_db(transaction=True),
    pytest.mark.parametrize("task", [call, call_with_autoretry], ids=["plain", "autoretry"]),
]


def drain_for(minutes):
    drain(now=timezone.now() + timedelta(minutes=minutes), raise_errors=False)


def test_the_task_is_retried_after_its_wait(task):
    result = task.delay("a", refusals=1, wait="10m")
    drain_for(9)
    assert (result.state, calls) == ("RETRY", ["a"])

    drain_for(11)
    assert (result.get(), calls) == ("a", ["a", "a"])


def test_it_fails_after_max_retries(task):
    result = task.delay("a", refusals=99)
    drain_for(10)

    assert (result.state, calls) == ("FAILURE", ["a"] * 3)
    assert isinstance(result.result, RetryAfter)


def test_a_hold_stops_only_the_tenants_runs_in_that_queue(task):
    task.delay("refused", refusals=1, wait="10m", hold=True)
    drain_for(0)
    held = task.delay("held")
    task.apply_async(["other queue"], queue="mail")
    with tenant("globex"):
        task.delay("other tenant")
    drain_for(0)
    assert sorted(calls) == ["other queue", "other tenant", "refused"]

    drain_for(11)
    assert (held.get(), calls.count("refused")) == ("held", 2)


def test_holds_use_no_retry_within_a_day(task):
    result = task.delay("a", refusals=6, hold=True)
    drain_for(10)

    assert (result.get(), runs.get(result.id).failures) == ("a", 0)


def test_later_holds_count(task):
    result = task.delay("a", refusals=99, hold=True)
    drain_for(0)
    Run.objects.update(started_at=timezone.now() - timedelta(days=2))
    drain_for(10)

    assert (result.state, len(calls)) == ("FAILURE", 4)


@pytest.mark.parametrize("hold", [False, True])
@pytest.mark.parametrize(("refusals", "state"), [(2, "SUCCESS"), (99, "FAILURE")])
def test_an_eager_task_is_repeated_at_once_up_to_max_retries(task, hold, refusals, state):
    app.conf.task_always_eager = True

    result = task.delay("a", refusals, hold=hold)

    assert (result.state, calls) == (state, ["a"] * 3)
    assert not Run.objects.filter(finished_at=None).exists()


def test_the_error_of_an_eager_task_can_be_pickled(task):
    with pytest.raises(RetryAfter) as raised:
        task.apply(["a", 1, "10m", True], throw=True)

    copy = pickle.loads(pickle.dumps(raised.value))
    assert (type(copy), copy.wait, copy.hold) == (RetryAfter, "10m", True)


def test_a_direct_call_raises_it_to_the_caller(task):
    with pytest.raises(RetryAfter) as raised:
        task("a", refusals=1)

    assert type(raised.value) is RetryAfter
