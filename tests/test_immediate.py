"""The immediate backend has the real one's tenants, checks and context. No test here may use the database."""

from datetime import timedelta

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth.models import Group
from django.core import checks

from tenantfair import runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import InvalidTask, TaskResultDoesNotExist, signals, task, task_backends
from tenantfair.exceptions import InvalidPayload
from tenantfair.execution import in_memory
from tenantfair.tenants import tenant
from tests.support import tasks

IMMEDIATE = {"BACKEND": "tenantfair.immediate.ImmediateBackend"}
steps = []


@pytest.fixture(autouse=True)
def immediate(settings):
    settings.TASKS = {"default": IMMEDIATE}
    steps.clear()


def enqueue(task, *args, **kwargs):
    return for_tenant(task, "acme").enqueue(*args, **kwargs)


@task(takes_context=True)
def in_stages(context):
    steps.append((context.attempt, context.state))
    if context.state is None:
        context.checkpoint("saved")
        raise ValueError("no")
    if context.state == "saved":
        context.yield_(state="yielded")
    if context.state == "yielded":
        context.snooze(delay=timedelta(days=1), state="snoozed")
    context.progress(1, 1)
    return [context.tenant_id, context.should_yield(), context.still_owner(), context.signals, context.tick]


@task
def parent():
    child.enqueue()
    steps.append("parent")


@task
def child():
    steps.append(tasks.where.call()[0])


@task
def again():
    again.using(run_after=timedelta(hours=1)).enqueue()


@task_options(retry_limit=1)
@task
def spoil(values):
    steps.append(list(values))
    values.append("changed")
    raise ValueError("no")


@pytest.mark.parametrize("where", [tasks.where, tasks.where_async])
def test_the_tenant_is_current_in_the_task(where):
    with tenant("globex"):
        assert where.enqueue().return_value[0] == "globex"
        assert enqueue(where).return_value[0] == "acme"
    assert async_to_sync(for_tenant(where, 7).aenqueue)().return_value[0] == "7"
    assert for_tenant(where, runs.TENANTLESS).enqueue().return_value[0] is None


def test_a_forgotten_tenant_is_refused():
    with pytest.raises(InvalidTask, match="no tenant"):
        tasks.where.enqueue()


def test_a_tenant_is_refused_where_there_are_none(settings):
    settings.TENANTFAIR = {"TENANT_MODE": "single"}

    assert tasks.add.enqueue(1).return_value == 2
    with pytest.raises(InvalidTask, match="runs have no tenant"):
        enqueue(tasks.add, 1)


@pytest.mark.parametrize(
    ("args", "error"), [((1, 2, 3), TypeError), (("\0",), InvalidPayload), (("x" * 2**24,), InvalidPayload)]
)
def test_arguments_are_checked_at_the_enqueue(args, error):
    with pytest.raises(error):
        enqueue(tasks.add, *args)


def test_values_pass_through_json():
    assert enqueue(tasks.pair, 1, 2).return_value == [1, {"2": 1}]
    assert enqueue(tasks.return_unstorable, "nan").errors[0].exception_class is InvalidPayload


def test_a_run_goes_through_its_attempts_without_waiting():
    result = enqueue(in_stages.using(run_after=timedelta(days=1)))

    assert steps == [(1, None), (2, "saved"), (3, "yielded"), (4, "snoozed")]
    assert result.return_value == ["acme", False, True, [], None]
    assert (result.attempts, len(result.errors)) == (4, 1)


def test_a_run_fails_after_its_retries_and_each_gets_the_same_arguments():
    result = enqueue(spoil, ["given"])

    assert steps == [["given"], ["given"]]
    assert (result.status, [error.exception_class for error in result.errors]) == ("FAILED", [ValueError] * 2)
    assert result.finished_at is not None


def test_a_run_that_waits_for_a_signal_stays_unfinished():
    result = enqueue(tasks.with_context, ["wait", {}])

    assert (result.status, result.attempts, result.finished_at) == ("READY", 1, None)


def test_a_task_that_no_worker_would_run_fails(settings):
    settings.TENANTFAIR = {"TASK_MODULES": ["shop"]}

    assert "TASK_MODULES" in enqueue(tasks.add, 1).errors[0].traceback


def test_what_a_task_enqueues_runs_after_it_for_the_same_tenant():
    enqueue(parent)

    assert steps == ["parent", "acme"]


def test_a_run_that_repeats_for_ever_is_an_error(monkeypatch):
    monkeypatch.setattr(in_memory, "_MOST_ATTEMPTS", 5)

    with pytest.raises(RuntimeError, match="again is still due"):
        enqueue(again)


def test_the_latest_results_can_be_read_again(monkeypatch):
    monkeypatch.setattr(in_memory, "_runs", {})
    monkeypatch.setattr(in_memory, "_MOST_RUNS", 2)
    first, _, last = (enqueue(tasks.add, number) for number in range(3))

    last.refresh()

    assert tasks.add.get_result(last.id).return_value == 3
    with pytest.raises(TaskResultDoesNotExist):
        first.refresh()


def test_results_that_are_still_due_outlast_that_limit(monkeypatch):
    monkeypatch.setattr(in_memory, "_runs", {})
    monkeypatch.setattr(in_memory, "_MOST_RUNS", 1)

    assert enqueue(parent).status == "SUCCESSFUL"
    assert steps == ["parent", "acme"]


def test_the_frameworks_signals_are_sent_in_order():
    def note(task_result, **_):
        steps.append(task_result.status)

    sent = (signals.task_enqueued, signals.task_started, signals.task_finished)
    for signal in sent:
        signal.connect(note)
    try:
        enqueue(tasks.add, 1)
    finally:
        for signal in sent:
            signal.disconnect(note)

    assert steps == ["READY", "RUNNING", "SUCCESSFUL"]


def test_the_checks_find_nothing():
    assert checks.run_checks(tags=["tenantfair"], databases=[]) == []
    assert task_backends["default"].check() == []


@pytest.mark.django_db
def test_a_failed_statement_leaves_the_tests_transaction_usable():
    Group.objects.create(name="before")

    result = enqueue(tasks.break_the_transaction)

    assert {error.exception_class_path for error in result.errors} == {"django.db.utils.DataError"}
    assert Group.objects.count() == 1
