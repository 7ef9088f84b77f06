"""The idle threads of a task's executor do not keep the connections of Django's pool from its other jobs."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connection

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
