"""The manual's ways round the limits of cancelled tasks and of `on_end` work."""

import threading

import pytest

from tenantfair import policy, runs, task
from tenantfair.models import Run
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import LONG_AGO
from tests.support.worker_parts import running, until

pytestmark = pytest.mark.django_db(transaction=True)

events, gate = [], threading.Event()


@pytest.fixture(autouse=True)
def _project(settings):
    settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": []}}
    settings.TENANTFAIR = settings.TENANTFAIR | {"CANCEL_GRACE": 600}
    policy.synchronize()
    events.clear()


@task(takes_context=True)
def mark(context, name):
    events.append(f"{name} {context.ended.state}")


old_name = mark


@task(on_end=mark)
def convert(name):
    try:
        events.append(f"{name} begins")
        if name == "old":
            gate.wait(LONGEST_WAIT_SECONDS)
    finally:
        events.append(f"{name} cleans up")


@task(takes_context=True)
def report(context):
    return [run.state for run in runs.batch_runs(context.batch_id, stage=0)]


def enqueue(name, **options):
    return runs.enqueue(convert, args=[name], tenant_id="acme", **options)


@pytest.mark.slow
def test_finally_and_a_replacement_with_a_serial_key_come_after_the_cancelled_task():
    with running(Worker(interval=0.05)):
        enqueue("old", serial_key="file")
        until(lambda: events, "it begins")
        runs.cancel_many(tenant_id="acme", serial_key="file")
        replacement = enqueue("new", serial_key="file")
        gate.set()
        runs.wait(replacement, timeout=LONGEST_WAIT_SECONDS)
        until(lambda: "old cancelled" in events, "its end is told")
    assert events[:2] == ["old begins", "old cleans up"]
    assert "new begins" in events


@pytest.mark.parametrize(
    ("limit", "state"),
    [
        (lambda: policy.configure("acme", rate="1/h"), "queued"),
        (lambda: policy.limit_queue("calls", rate="1/h"), "completed"),
    ],
)
def test_the_end_of_an_expired_run_spends_a_tenants_rate_but_not_another_queues(limit, state):
    limit()
    enqueue("late", queue_name="calls", expires=LONG_AGO)
    drain()
    run_id = enqueue("next", queue_name="calls")
    drain()
    assert (events[0], runs.get(run_id).state) == ("late expired", state)


@pytest.mark.parametrize(("stored", "is_told"), [("old_name", True), ("removed", False)])
def test_later_ends_are_told_while_the_old_name_stays(stored, is_told):
    enqueue("first", serial_key="file")
    Run.objects.update(on_end=Run.objects.get().on_end | {"task_path": f"{__name__}.{stored}"})
    enqueue("later", serial_key="file")
    drain()
    assert ("later completed" in events) is is_told


def test_the_next_stage_reads_the_ends_from_the_batch():
    runs.enqueue_batch(
        [runs.NewRun(task=convert, args=["part"])], then=[runs.NewRun(task=report)], tenant_id="acme"
    )
    drain()
    assert Run.objects.get(batch_stage=1).result == ["completed"]
