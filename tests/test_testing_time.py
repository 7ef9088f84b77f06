"""Under `drain(now=...)`, what a task enqueues counts its delay from the simulated time."""

from datetime import datetime, timedelta

import pytest
from django.utils import timezone

from tenantfair import policy, task
from tenantfair.testing import drain, enqueued

pytestmark = pytest.mark.django_db


@task
def chain(*steps):
    """Enqueue itself with the options of the first step."""
    if steps:
        chain.using(**steps[0]).enqueue(*steps[1:])


@task
def at(moment):
    chain.using(run_after=datetime.fromisoformat(moment)).enqueue()


DAY = {"run_after": "1d"}


def completed_by(now):
    drain(now=now, raise_errors=True)
    return sum(run.state == "completed" for run in enqueued())


def test_a_chain_of_daily_reminders_takes_one_step_a_day():
    chain.using(tenant="acme").enqueue(*[DAY] * 4)
    assert [completed_by(now) for now in ("25h", "47h", "48h", "9d")] == [2, 2, 3, 5]


def test_a_step_without_a_delay_passes_the_simulated_time_on():
    chain.using(tenant="acme").enqueue(DAY, {}, {"serial_key": 1}, DAY)
    assert [completed_by(now) for now in ("47h", "49h")] == [4, 5]


def test_an_expiry_counts_from_the_simulated_time_too():
    chain.using(tenant="acme").enqueue(DAY, {"expires": "5m"})
    assert completed_by("2d") == 3


def test_a_run_that_a_pause_has_held_back_starts_at_its_end():
    chain.using(tenant="acme").enqueue(DAY)
    policy.pause("acme", until="1d")
    assert [completed_by(now) for now in ("47h", "49h")] == [1, 2]


def test_a_fixed_time_stays():
    moment = timezone.now() + timedelta(days=5)
    at.using(tenant="acme", run_after="1d").enqueue(moment.isoformat())
    drain(now="2d")
    assert enqueued(chain)[0].wake_at == moment
