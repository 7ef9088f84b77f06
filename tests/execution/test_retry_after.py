"""`RetryAfter` fails an attempt, and its wait replaces the backoff."""

from datetime import UTC, datetime, timedelta

import pytest

from tenantfair import policy, runs, task
from tenantfair.exceptions import DoNotRetry, RetryAfter
from tenantfair.execution import execute
from tenantfair.testing import drain
from tests.support.factories import claim

pytestmark = pytest.mark.django_db

errors = []


@task(retry_on=KeyError, retry_backoff="1h", retry_limit=1)
def refused():
    raise errors[-1]


def first_outcome(error):
    errors.append(error)
    run_id = runs.enqueue(refused, tenant_id="acme")
    return run_id, drain()[0]


@pytest.mark.parametrize("wait", ["30s", 30, timedelta(seconds=30)])
def test_it_waits_that_long_and_counts_towards_the_limit_whatever_retry_on_says(wait):
    run_id, outcome = first_outcome(RetryAfter(wait))
    assert (outcome.wait(), runs.get(run_id).failures) == (timedelta(seconds=30), 1)

    drain(now="1m")

    assert runs.get(run_id).state == "failed"


def test_it_takes_a_time():
    _, outcome = first_outcome(RetryAfter(datetime.now(UTC) + timedelta(days=2)))
    assert timedelta(days=1) < outcome.wait() <= timedelta(days=2)


def test_a_time_that_has_passed_is_no_wait():
    assert first_outcome(RetryAfter(datetime(2000, 1, 1, tzinfo=UTC)))[1].wait() == timedelta(0)


def test_a_group_waits_for_its_longest():
    group = ExceptionGroup("", [RetryAfter("1m"), KeyError(), ExceptionGroup("", [RetryAfter("2m")])])
    assert first_outcome(group)[1].wait() == timedelta(minutes=2)


def test_a_group_with_do_not_retry_fails():
    run_id, _ = first_outcome(ExceptionGroup("", [RetryAfter("1m"), DoNotRetry()]))
    assert runs.get(run_id).state == "failed"


@pytest.mark.parametrize("wait", ["soon", -1, None, datetime(2100, 1, 1)])
def test_a_bad_wait_is_logged_and_loses_no_retry(wait, caplog):
    policy.synchronize()
    errors.append(RetryAfter(wait))
    run_id = runs.enqueue(refused, tenant_id="acme")

    runs.finish([execute(claim(1, now=datetime.now(UTC) + timedelta(seconds=5)).leases[0])])

    assert "RetryAfter's" in caplog.text
    assert runs.get(run_id).failures == 1
    assert runs.get(run_id).finished_at is None
