"""A removal waits for a cancelled task that goes on, and for nothing that has stopped."""

import threading

import pytest
from django.db.models.functions import Now
from django.utils import timezone

from tenantfair import runs, task
from tenantfair.models import PeriodicTask, WorkerStatus
from tenantfair.worker import Worker
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import LONG_AGO, lease_of, policy_in_force, run_in
from tests.support.monitoring.worker_rows import report_worker
from tests.support.worker_parts import running, until

pytestmark = pytest.mark.django_db(transaction=True)

steps = threading.Barrier(2, timeout=LONGEST_WAIT_SECONDS)


@task
def slow_import():
    steps.wait()
    steps.wait()


@pytest.mark.parametrize("task_is", ["executing", "stopped", "of a dead worker"])
def test_the_place_of_a_cancelled_run_decides(task_is):
    policy_in_force()
    run = run_in(
        "claimed",
        started_at=LONG_AGO,
        claimed_at=LONG_AGO if task_is == "of a dead worker" else timezone.now(),
    )
    runs.cancel(run.run_id)
    if task_is == "stopped":
        runs.finish([runs.Released(lease_of(run), started=True)])

    waits = task_is == "executing"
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


def test_periodic_tasks_stop_ticking_while_a_removal_waits():
    for tenant in ("acme", "globex"):
        PeriodicTask.objects.create(
            tenant=tenant, name="sum", task="tests.support.tasks.add", every=1, args=[1, 2]
        )
    run_in("claimed", claimed_at=timezone.now())

    assert not runs.remove_tenant("acme", timeout=0).removed

    assert dict(PeriodicTask.objects.values_list("tenant", "enabled")) == {"acme": False, "globex": True}
