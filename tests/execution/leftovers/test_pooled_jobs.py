"""The idle threads of a task's executor do not keep the connections of Django's pool from its other jobs."""

import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
from django.db import connection

from tenantfair.execution.control import CallControl
from tenantfair.execution.leftovers.attempts import _cancel_blocked_jobs
from tenantfair.execution.leftovers.owners import Owner
from tests.execution.test_pools import pooled  # noqa: F401 - a fixture
from tests.support.db.threads import LONGEST_WAIT_SECONDS

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def _one_connection(pooled):  # noqa: F811
    pooled({"min_size": 1, "max_size": 1})


def value(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


def test_more_jobs_than_connections_take_turns(attempts):
    all_started = threading.Barrier(3)

    def job(number):
        all_started.wait(LONGEST_WAIT_SECONDS)
        return value(f"SELECT {number}")

    def task():
        with ThreadPoolExecutor(3) as executor:
            return list(executor.map(job, range(3)))

    assert attempts.run(task) == [0, 1, 2]


def test_the_jobs_of_a_single_thread_share_their_session(attempts):
    def task():
        with ThreadPoolExecutor(1) as executor:
            executor.submit(value, "SELECT set_config('app.tenant', 'acme', false)")
            return executor.submit(value, "SELECT current_setting('app.tenant', true)").result()

    assert attempts.run(task) == "acme"


@pytest.mark.parametrize(
    ("waited", "has_running_job", "is_cancelled"), [(60, False, True), (60, True, False), (-60, False, False)]
)
def test_a_stopped_attempt_loses_only_jobs_that_stay_behind_those_of_others(
    waited, has_running_job, is_cancelled
):
    first, queued = Future(), Future()
    owner = Owner(CallControl(), "key", jobs={first, queued})
    owner.control.asked_at = time.monotonic() - waited
    if has_running_job:
        first.set_running_or_notify_cancel()
    _cancel_blocked_jobs(owner)
    assert queued.cancelled() is is_cancelled
