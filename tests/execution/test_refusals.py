"""A run whose task is refused a connection comes back later, a bounded number of times."""

from datetime import timedelta
from functools import partial

import pytest

from tenantfair.compat import task
from tenantfair.execution import LeaseMonitor, execute
from tenantfair.runs import Released, Retry, Snoozed
from tests.support.db.refusals import connect_as, refused_role  # noqa: F401
from tests.support.factories import claimed_lease
from tests.support.worker_parts import worker_context

pytestmark = pytest.mark.django_db(transaction=True)


@task
def connect(role):
    connect_as(role)


@pytest.fixture
def lease(refused_role):  # noqa: F811
    return claimed_lease(task_path=connect.module_path, args=[refused_role])


def attempt(lease, availability=None):
    availability = availability or worker_context().availability
    return execute(lease, monitor=LeaseMonitor(excuses=partial(availability.excuses, lease, 1.0)))


@pytest.mark.parametrize(("age", "most"), [(0, 2), (20, 20), (86_400, 60)])
def test_the_delay_grows_with_the_time_since_the_first_start(lease, age, most):
    outcome = attempt(lease._replace(started_at=lease.claimed_at - timedelta(seconds=age)))

    assert isinstance(outcome, Snoozed)
    assert most / 2 <= outcome.delay.total_seconds() <= most


def test_a_task_that_is_always_refused_fails_in_the_end_and_stops_no_claim(lease):
    availability = worker_context().availability

    assert [type(attempt(lease, availability)) for _ in range(32)] == [Snoozed] * 30 + [Retry] * 2
    assert availability.allows_claims


def test_another_failure_to_connect_counts(lease):
    assert isinstance(attempt(lease._replace(args=["no_such_role"])), Retry)


def test_with_manual_recovery_it_is_left_to_the_operator(lease, settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"LEASE_RECOVERY": "manual"}

    assert attempt(lease) == Released(lease, started=False, interrupted=True)
