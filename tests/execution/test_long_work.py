"""Work that saves checkpoints outlasts its time limit, and keeps its progress."""

import asyncio
from contextlib import suppress

import pytest
from django.db import transaction

from tenantfair import runs, task
from tenantfair.execution import TaskInterrupted, execute
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.support.factories import LONG_AGO, claim, policy_in_force

pytestmark = pytest.mark.django_db


def use_up_time(context):
    context.running.monitor.control.deadline -= 3600


@task(takes_context=True, timeout="1h", retry_limit=0)
def export(context, pages):
    for page in range(context.state or 0, pages):
        if context.should_yield():
            context.yield_()
        context.progress(page + 1, pages, message="Writing")
        context.checkpoint(page + 1)
        use_up_time(context)


@task(takes_context=True, timeout="1h")
def late(context, saves, end):
    context.should_yield()
    if saves:
        with transaction.atomic():
            context.checkpoint(1)
            transaction.set_rollback(saves == "in vain")
    use_up_time(context)
    assert context.should_yield()
    if end == "raise":
        raise ValueError
    if end != "return":
        context.yield_(**{"state": 1} if end == "yield with state" else {})


@task(takes_context=True, timeout="1h", retry_limit=0)
def polling(context, how):
    context.should_yield()
    use_up_time(context)
    assert context.should_yield()
    match how:
        case "yield":
            context.yield_(state={"job": 7})
        case "snooze":
            context.snooze(delay="0s", state={"job": 7})
        case "there and back":
            context.checkpoint("busy")
    context.checkpoint({"job": 7})
    context.state["unsaved"] = context.attempt
    context.yield_()


@task(takes_context=True, timeout="1h", retry_limit=0)
def saving_when_asked(context, end):
    pages = context.state or []
    while len(pages) < 3:
        if context.should_yield():
            context.yield_(state=pages)
        pages.append("page")
        use_up_time(context)
    if end == "waiting":
        context.wait()
    if end == "scheduled":
        context.snooze(delay="1h")


@task(takes_context=True, retry_limit=0)
def reporting(context, end):
    context.progress(9, 20)
    match end:
        case "failed":
            raise ValueError
        case "cancelled":
            runs.cancel(context.run_id)
        case "waiting":
            context.wait()


@task(takes_context=True, timeout="1h")
def overrun(context, end):
    use_up_time(context)
    control = context.running.monitor.control
    control.ask()
    if end == "interrupted":
        with suppress(TaskInterrupted):
            control.interrupt()
    elif end == "waiting":
        context.wait()
    elif end == "scheduled":
        context.snooze(delay="1h")


@task(takes_context=True, timeout="1h")
async def overrun_in_a_coroutine(context, awaits):
    use_up_time(context)
    context.running.monitor.control.ask()
    if awaits:
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()


@pytest.fixture(autouse=True)
def _settings(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"STOP_GRACE": 60}
    policy_in_force()


def progress(run_id):
    status = runs.status(run_id, tenant_id="acme")
    return status.state, status.done, status.total


def test_an_export_resumes_at_each_limit_and_may_finish_its_last_page():
    run_id = export.using(tenant="acme").enqueue(5).id
    assert [type(outcome) for outcome in drain()] == [runs.Yielded] * 4 + [runs.Completed]
    assert (progress(run_id), runs.get(run_id).failures) == (("completed", 5, 5), 0)


@pytest.mark.parametrize(
    ("saves", "end"), [(False, "yield"), ("in vain", "yield"), (True, "raise"), (True, "return")]
)
@pytest.mark.django_db(transaction=True)
def test_any_other_late_end_is_a_timeout(saves, end):
    late.using(tenant="acme").enqueue(saves, end)
    (outcome,) = drain()
    assert outcome.error["exception_class_path"].endswith("TaskTimeout")


@pytest.mark.parametrize(
    ("late_task", "argument", "state", "failures"),
    [
        *((overrun, end, end, 0) for end in ("completed", "waiting", "scheduled")),
        (overrun, "interrupted", "failed", 1),
        (overrun_in_a_coroutine, False, "completed", 0),
        (overrun_in_a_coroutine, True, "failed", 1),
    ],
)
def test_a_late_end_counts_unless_the_task_was_interrupted(late_task, argument, state, failures):
    run_id = runs.enqueue(late_task, args=[argument], tenant_id="acme", retry_limit=0)
    drain()
    assert (runs.get(run_id).state, runs.get(run_id).failures) == (state, failures)


@pytest.mark.parametrize("how", ["yield", "snooze", "checkpoint", "there and back"])
def test_a_task_whose_state_stays_the_same_times_out(settings, how):
    settings.TENANTFAIR = {}
    run_id = polling.using(tenant="acme").enqueue(how).id
    for _ in range(2):
        runs.finish([execute(*claim().leases)])
    (error,) = runs.get(run_id).errors
    assert error["exception_class_path"].endswith("TaskTimeout")
    assert ("It has yielded" in error["traceback"]) is (how != "snooze")


@pytest.mark.parametrize("end", ["completed", "waiting", "scheduled"])
def test_a_task_that_only_asks_gets_the_grace_and_may_change_its_state_in_place(end):
    run_id = saving_when_asked.using(tenant="acme").enqueue(end).id
    assert (len(drain()), runs.get(run_id).state) == (3, end)


def test_the_state_of_a_yield_is_a_checkpoint():
    late.using(tenant="acme").enqueue(False, "yield with state")
    assert isinstance(execute(*claim().leases), runs.Yielded)


@pytest.mark.parametrize("end", ["completed", "failed", "cancelled", "waiting"])
def test_the_progress_outlasts_the_attempt(end):
    run_id = reporting.using(tenant="acme").enqueue(end).id
    drain()
    assert progress(run_id) == (end, 9, 20)


def test_a_lost_attempt_leaves_the_progress_of_its_checkpoint_and_overwrites_no_later_one():
    run_id = export.using(tenant="acme").enqueue(5).id
    lost = execute(*claim().leases)
    Run.objects.update(claimed_at=LONG_AGO)
    (successor,) = claim().leases
    assert progress(run_id) == ("claimed", 1, 5)

    runs.finish([execute(successor)])
    runs.finish([lost])
    assert progress(run_id) == ("ready", 2, 5)
