"""A `Worker` in a host's process stops tasks at their limit, and abandons the threads that it cannot stop."""

from uuid import uuid4

import pytest
from django.db import connection

from tenantfair import runs
from tenantfair.compat import signals
from tenantfair.conf import get_settings
from tenantfair.db.queries import cancel_queries
from tenantfair.exceptions import ConfigurationError
from tenantfair.models import Run
from tenantfair.testing import drain
from tenantfair.worker import EXIT_DRAINED, Worker
from tests.support.worker_parts import GATES, run_until_idle, running, until
from tests.worker import slow_tasks

pytestmark = pytest.mark.django_db(transaction=True)

TIMEOUT = "tenantfair.exceptions.TaskTimeout"


@pytest.fixture
def configure(settings):
    def change(**values):
        settings.TENANTFAIR = {**settings.TENANTFAIR, **values}

    return change


def errors(run_id):
    return [error["exception_class_path"] for error in runs.get(run_id).errors]


def events(caplog):
    return [getattr(record, "event", None) for record in caplog.records]


@pytest.mark.slow
def test_tasks_that_can_be_stopped_fail_at_their_limit_however_they_end(configure, caplog):
    configure(DEFAULT_MAX_ACTIVE_RUNS=4, STOP_GRACE=3)
    tasks = [slow_tasks.coroutine, slow_tasks.cooperative, slow_tasks.swallows_errors, slow_tasks.query]
    signs = [str(uuid4()) for _ in tasks]
    ids = [runs.enqueue(task, args=[sign], tenant_id="a") for task, sign in zip(tasks, signs, strict=True)]

    assert run_until_idle(concurrency=4) == EXIT_DRAINED

    assert [(runs.get(run_id).state, errors(run_id)) for run_id in ids] == [("failed", [TIMEOUT])] * 4
    assert all(GATES[sign].is_set() for sign in signs)
    assert events(caplog).count("run_failed") == 4
    assert "task_stuck" not in events(caplog)


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["timeout", "cancel"])
def test_a_stuck_thread_is_abandoned_and_its_late_end_changes_nothing(configure, caplog, reason):
    configure(STOP_GRACE=0.1, CANCEL_GRACE=0.1, DEFAULT_TIMEOUT=0.05 if reason == "timeout" else None)
    gate = str(uuid4())
    stuck = runs.enqueue(slow_tasks.blocked, args=[gate], tenant_id="a", retry_limit=0)

    with running(Worker(concurrency=1, listen=False, interval=0.05)) as code:
        GATES.wait(f"{gate} reached")
        if reason == "cancel":
            runs.cancel(stuck)
        quiet = runs.enqueue(slow_tasks.patient_nap, args=[0], tenant_id="quiet")
        until(lambda: runs.get(quiet).state == "completed", "the other tenant's run completes")
        assert not GATES[f"{gate} left"].is_set()
        GATES[gate].set()

    assert code.result() == EXIT_DRAINED
    expected = ("failed", [TIMEOUT]) if reason == "timeout" else ("cancelled", [])
    assert (runs.get(stuck).state, errors(stuck)) == expected
    assert events(caplog).count("task_stuck") == 1
    assert events(caplog).count("run_failed") == (reason == "timeout")


@pytest.mark.slow
def test_a_failure_whose_receiver_outlasts_the_grace_is_reported_once(configure, caplog):
    configure(STOP_GRACE=1)
    gate, heard = str(uuid4()), []
    late = runs.enqueue(slow_tasks.coroutine, args=[str(uuid4())], tenant_id="a")

    def slow_receiver(task_result, **_):
        heard.append(task_result.id)
        if len(heard) == 1:
            GATES.wait(gate)

    signals.task_finished.connect(slow_receiver)
    try:
        with running(Worker(listen=False, interval=0.05)):
            until(lambda: runs.get(late).state == "failed", "the run fails")
            GATES[gate].set()
    finally:
        signals.task_finished.disconnect(slow_receiver)

    assert (errors(late), heard) == ([TIMEOUT], [str(late)])
    assert events(caplog).count("run_failed") == 1


@pytest.mark.slow
def test_a_stuck_task_cannot_block_its_own_failure_by_locking_its_run(configure):
    configure(STOP_GRACE=0.1)
    gate = str(uuid4())
    stuck = runs.enqueue(slow_tasks.blocked_with_its_row_locked, args=[gate], tenant_id="a")

    with running(Worker(listen=False, interval=0.05)):
        until(lambda: runs.get(stuck).state == "failed", "the run fails")
        GATES[gate].set()

    assert (errors(stuck), Run.objects.get(run_id=stuck).state) == ([TIMEOUT], None)


@pytest.mark.slow
def test_a_stuck_task_cannot_block_its_own_failure_by_a_lock_that_a_receiver_needs(configure):
    configure(STOP_GRACE=0.1)
    gate = str(uuid4())
    stuck = runs.enqueue(slow_tasks.blocked_with_a_lock, args=[gate], tenant_id="a")

    def take_the_lock(**_):
        with connection.cursor() as cursor:
            cursor.execute("SET lock_timeout = '10s'; SELECT pg_advisory_xact_lock(1)")
        GATES[f"{gate} received"].set()

    signals.task_finished.connect(take_the_lock)
    try:
        with running(Worker(listen=False, interval=0.05)):
            until(lambda: runs.get(stuck).state == "failed", "the run fails")
            GATES[gate].set()
    finally:
        signals.task_finished.disconnect(take_the_lock)

    assert GATES[f"{gate} received"].is_set()


@pytest.mark.slow
def test_a_query_that_an_interrupted_task_makes_to_clean_up_is_not_cancelled(configure, monkeypatch):
    def cancel_late(target):
        with connection.cursor() as cursor:
            find = (
                "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
            )
            until(lambda: cursor.execute(find).fetchall(), "the task cleans up")
        connection.close()
        cancel_queries(target)

    monkeypatch.setattr("tenantfair.execution.interrupting.cancel_queries", cancel_late)
    configure(STOP_GRACE=3)
    seen = str(uuid4())
    run_id = runs.enqueue(slow_tasks.cleans_up_with_a_query, args=[seen], tenant_id="a")

    assert run_until_idle() == EXIT_DRAINED

    assert (errors(run_id), GATES[seen].is_set()) == ([TIMEOUT], True)


def test_the_default_applies_to_tasks_without_a_limit_of_their_own_also_in_drain(configure):
    configure(DEFAULT_TIMEOUT=0.01)
    ids = [
        runs.enqueue(each, args=[0.02, True], tenant_id="a", retry_limit=0)
        for each in (slow_tasks.nap, slow_tasks.patient_nap)
    ]

    drain()

    assert list(map(errors, ids)) == [[TIMEOUT], ["builtins.ValueError"]]


@pytest.mark.parametrize("name", ["DEFAULT_TIMEOUT", "STOP_GRACE"])
@pytest.mark.parametrize("value", [0, -1, "soon", True, float("nan")])
def test_a_duration_that_cannot_work_is_refused(configure, name, value):
    configure(**{name: value})

    with pytest.raises(ConfigurationError, match=name):
        get_settings()
