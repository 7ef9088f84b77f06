"""A removal waits for a cancelled task that goes on, and for nothing that has stopped."""

import threading
from datetime import timedelta

import pytest
from django.db.models.functions import Now

from tenantfair import runs, task
from tenantfair.models import WorkerStatus
from tenantfair.worker import Worker
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import LONG_AGO, policy_in_force, run_in
from tests.support.monitoring.worker_rows import report_worker
from tests.support.worker_parts import running, until

pytestmark = pytest.mark.django_db(transaction=True)

NAME = "w" * 70
steps = threading.Barrier(2, timeout=LONGEST_WAIT_SECONDS)


@task
def slow_import():
    steps.wait()
    steps.wait()


@pytest.mark.parametrize(
    ("age", "is_listed", "worker", "waits"),
    [
        (600, True, {}, True),
        (600, True, {"seen_at": LONG_AGO}, False),
        (600, False, {}, False),
        (-5, False, {}, True),
        (-5, False, {"worker_id": "another"}, False),
    ],
)
def test_the_report_of_its_worker_decides(age, is_listed, worker, waits):
    policy_in_force()
    run = run_in("claimed", last_attempted_at=Now() - timedelta(seconds=age), worker_ids=["old", NAME[:63]])
    report_worker(**{"worker_id": NAME, "run_ids": [str(run.run_id)] * is_listed} | worker)
    runs.cancel(run.run_id)
    assert runs.remove_tenant("acme", dry_run=True).running == waits
    result = runs.remove_tenant("acme", timeout=0)
    assert (result.running, result.removed) == (waits, not waits)


def test_a_run_that_has_just_snoozed_is_not_waited_for():
    policy_in_force()
    report_worker(worker_id="w")
    run_in("scheduled", last_attempted_at=Now(), worker_ids=["w"])
    assert runs.remove_tenant("acme", timeout=0).removed


@pytest.mark.slow
def test_a_removal_succeeds_only_after_the_task_has_stopped(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"CANCEL_GRACE": 600}
    with running(Worker()):
        until(WorkerStatus.objects.exists, "the worker has reported")
        run_id = runs.enqueue(slow_import, tenant_id="acme")
        steps.wait()
        runs.cancel(run_id)
        early = runs.remove_tenant("acme", timeout=3)
        steps.wait()
        assert (early.running, runs.remove_tenant("acme").removed) == (1, True)
