"""An idle worker starts work when time or an edit allows it. Its poll interval here never ends."""

import math
import threading
from contextlib import contextmanager
from datetime import timedelta
from unittest.mock import patch

import pytest
from django.test import override_settings

from tenantfair import metrics, policy, runs
from tenantfair.claim import claim_due
from tenantfair.models import Run
from tenantfair.worker import Worker
from tenantfair.worker.services.dispatcher import Dispatcher
from tenantfair.worker.waiting import Wakeup
from tests.support.metrics import reset_metrics
from tests.support.tasks import echo
from tests.support.worker_parts import NEVER, DispatcherRig, run_until_idle, running, until

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def policy_and_clean_metrics():
    policy.synchronize()
    reset_metrics()
    yield
    reset_metrics()


def enqueue(count=1, **options):
    return runs.enqueue_many([runs.NewRun(task=echo, tenant_id="a", **options)] * count)


def events(name):
    return metrics.snapshot().get(("tenantfair_worker_events_total", (("event", name),)), 0)


@contextmanager
def idle_worker():
    """Run a worker, and wait until it has made the polls that its listener asks for on connecting."""
    asked = set()
    notify, wait = Wakeup.notify, Dispatcher._wait
    is_idle = threading.Event()

    def note_notification(wakeup):
        with wakeup.changed:
            asked.add(wakeup)
            notify(wakeup)

    def note_wait(dispatcher):
        with (wakeup := dispatcher._wakeup).changed:
            is_asked = wakeup.is_requested or wakeup.notified_at is not None
            if wakeup in asked and not is_asked and dispatcher._schedule.again_at == math.inf:
                is_idle.set()
        return wait(dispatcher)

    with (
        patch.object(Wakeup, "notify", note_notification),
        patch.object(Dispatcher, "_wait", note_wait),
        running(Worker(interval=NEVER)),
    ):
        until(is_idle.is_set, "the worker is idle")
        yield


def test_a_throttled_tenant_starts_at_each_token_with_few_polls():
    policy.configure("a", rate="10/s", burst=1)
    enqueue(4)

    with DispatcherRig(threads=10) as rig:
        rig.until_launched(4)

    # One for each token, and one more if a timer ends a moment early.
    assert events("poll") <= 8


def test_a_scheduled_run_starts_when_it_is_due_with_few_polls():
    enqueue(run_after=timedelta(seconds=0.3))

    with DispatcherRig(threads=1) as rig:
        rig.until_launched(1)

    assert events("poll") <= 3


@pytest.mark.parametrize(
    "hold", [lambda: policy.pause("a"), policy.pause_domain, lambda: policy.pause_queue("default")]
)
def test_work_that_is_held_back_sets_no_timer(hold):
    enqueue()
    hold()
    dispatcher = DispatcherRig(threads=1).dispatcher

    dispatcher._step_safely()

    assert dispatcher._schedule.due_at == float("inf")


def fill_the_cap():
    policy.put_default(1)
    claim_due(1)


def spend_the_token():
    policy.configure("a", rate="1/d", burst=1)
    claim_due(1)


EDITS = {
    "default cap": (fill_the_cap, lambda: policy.put_default(2)),
    "override": (fill_the_cap, lambda: policy.put_override("a", 2)),
    "rate": (spend_the_token, lambda: policy.configure("a", rate=None)),
    "tenant": (lambda: policy.pause("a"), lambda: policy.resume("a")),
    "queue": (lambda: policy.pause_queue("default"), lambda: policy.resume_queue("default")),
    "domain": (policy.pause_domain, policy.resume_domain),
}


@pytest.mark.parametrize(("hold", "release"), EDITS.values(), ids=EDITS)
def test_an_edit_that_makes_room_wakes_an_idle_worker(settings, hold, release):
    with override_settings(TENANTFAIR={**settings.TENANTFAIR, "LISTEN": False}):
        enqueue(2)
        hold()

    with idle_worker():
        release()
        until(Run.objects.filter(status="completed").exists, "a run is completed")


@pytest.mark.slow
def test_a_run_that_is_due_before_the_next_poll_wakes_an_idle_worker():
    with idle_worker():
        enqueue(run_after=timedelta(seconds=0.3))
        until(Run.objects.filter(status="completed").exists, "the run is completed")


@pytest.mark.slow
def test_a_batch_leaves_throttled_and_paused_runs_queued():
    policy.configure("a", rate="1/d", burst=2)
    policy.pause("b")
    enqueue(3)
    runs.enqueue(echo, tenant_id="b")

    assert run_until_idle() == 0
    assert sorted(Run.objects.filter(status="running").values_list("tenant_id", flat=True)) == ["a", "b"]
