"""Without `acks_late`, a task that has begun never starts again by itself. One that had not begun does."""

import os
import threading
from contextlib import contextmanager
from unittest.mock import patch

import psycopg
import pytest
from celery import chain, chord
from celery.exceptions import ChordError, WorkerLostError
from django.db import OperationalError, connection, connections, transaction
from django.db.models.functions import Now

from tenantfair import claim, policy, runs
from tenantfair.backend import TenantFairBackend
from tenantfair.contrib.celery import starts
from tenantfair.exceptions import TaskTimeout
from tenantfair.execution import AttemptEnded, execute
from tenantfair.execution.connections import reuse
from tenantfair.execution.connections.task import TaskSessions
from tenantfair.execution.execute import fail_attempt
from tenantfair.models import Run
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.contrib.celery import stored
from tests.contrib.celery.stored import app, calls, echo, stored_project, total  # noqa: F401

pytestmark = pytest.mark.django_db(transaction=True)

DIED = {"exception_class_path": "tenantfair.exceptions.ProcessDied", "traceback": ""}
# What may become of an attempt whose own outcome is not stored.
LOSSES = {
    "a crash": lambda lease: runs.finish([runs.Crashed(lease, DIED)]),
    "a dead worker": lambda lease: Run.objects.filter(run_id=lease.run_id).update(
        claimed_at="2000-01-01 00:00Z"
    ),
    "a drain or an outage": lambda lease: runs.finish(
        [runs.Released(lease, started=False, interrupted=True)]
    ),
    "an interrupt": lambda lease: runs.interrupt(lease.run_id),
}
every_loss = pytest.mark.parametrize("lose", LOSSES.values(), ids=LOSSES)


@app.task(name="charge", bind=True)
def charge(self, polls=0):
    calls.append("charge")
    if self.request.retries < polls:
        raise self.retry(exc=KeyError(), countdown=0)
    return 1


@app.task(name="tell of the loss")
def errback(request, error, traceback):
    calls.append(type(error).__name__)


def claimed():
    policy.synchronize()
    Run.objects.exclude(wake_at=None).update(wake_at=Now())
    (lease,) = claim.claim_due(1).leases
    return lease


def begun():
    """Return the lease of an attempt that gets as far as its task's function, and no further."""

    def die(task, request):
        calls.append("charge")
        raise AttemptEnded(runs.Released(lease, started=True))

    lease = claimed()
    with patch("tenantfair.contrib.celery.tracer.call", die):
        execute(lease)
    return lease


def work():
    Run.objects.exclude(wake_at=None).update(wake_at=Now())
    drain()


@every_loss
def test_a_task_that_has_begun_fails_until_an_operator_retries_it(lose):
    result = charge.apply_async(link_error=errback.s())
    for _ in range(2):
        lose(begun())
        work()
        assert (runs.get(result.id).state, calls) == ("failed", ["charge", "WorkerLostError"])
        assert isinstance(app.AsyncResult(result.id).result, WorkerLostError)
        calls.clear()
        runs.retry(result.id)

    work()

    assert (app.AsyncResult(result.id).state, calls) == ("SUCCESS", ["charge"])


@every_loss
def test_a_task_that_was_only_claimed_starts_as_usual(lose):
    result = charge.delay()
    lose(claimed())
    work()
    assert (result.state, calls) == ("SUCCESS", ["charge"])


@every_loss
def test_with_acks_late_it_starts_again(lose, monkeypatch):
    monkeypatch.setattr(charge, "acks_late", True)
    result = charge.delay()
    lose(begun())
    work()
    assert (result.state, calls) == ("SUCCESS", ["charge"] * 2)


@pytest.mark.parametrize(("get", "state"), [(claimed, "SUCCESS"), (begun, "FAILURE")])
def test_each_retry_of_celerys_may_begin_once(get, state):
    result = charge.delay(polls=1)
    runs.finish([execute(claimed())])
    LOSSES["a crash"](get())
    work()
    assert (result.state, calls) == (state, ["charge"] * 2)


@pytest.fixture
def retrying(monkeypatch):
    """Give `charge` two retries, also for losses."""
    monkeypatch.setattr(charge, "retry_on_worker_lost", True, raising=False)
    monkeypatch.setattr(charge, "max_retries", 2)
    monkeypatch.setattr(charge, "on_retry", lambda error, *_: calls.append(f"retry {type(error).__name__}"))


@pytest.mark.parametrize("loss", [loss for loss in LOSSES if loss != "a crash"])
def test_with_acks_late_only_the_death_of_its_own_process_counts_as_a_retry(loss, retrying, monkeypatch):
    monkeypatch.setattr(charge, "acks_late", True)
    monkeypatch.setattr(charge, "max_retries", 0)
    result = charge.delay()
    LOSSES[loss](begun())
    work()
    assert (result.state, calls) == ("SUCCESS", ["charge", "charge"])


def test_the_error_of_a_killed_task_names_the_signal():
    result = charge.delay()
    text = f"{DIED['exception_class_path']}: the task's process was killed by signal 9 (SIGKILL)"
    runs.finish([runs.Crashed(begun(), DIED | {"traceback": text})])
    work()
    with pytest.raises(
        WorkerLostError, match=r"again: the task's process was killed by signal 9 \(SIGKILL\)$"
    ):
        result.get()


@pytest.mark.parametrize(("loss", "acks_late"), [*((loss, False) for loss in LOSSES), ("a crash", True)])
def test_with_retry_on_worker_lost_a_loss_is_a_retry(loss, acks_late, retrying, monkeypatch):
    monkeypatch.setattr(charge, "acks_late", acks_late)
    result = charge.delay()
    LOSSES[loss](begun())
    work()
    assert (result.state, runs.get(result.id).state) == ("RETRY", "scheduled")
    work()
    assert (result.state, calls) == ("SUCCESS", ["charge", "retry WorkerLostError", "charge"])


def test_those_retries_end_at_max_retries_and_an_operator_renews_them(retrying):
    result = charge.apply_async(link_error=errback.s())
    for _ in range(2):
        for _ in range(3):
            LOSSES["a crash"](begun())
            work()
        assert calls == [*["charge", "retry WorkerLostError"] * 2, "charge", "WorkerLostError"]
        calls.clear()
        runs.retry(result.id)


def test_an_exit_counts_as_such_a_loss(retrying):
    result = charge.delay()
    with patch("tenantfair.contrib.celery.tracer.call", side_effect=SystemExit):
        runs.finish([execute(claimed())])
    work()
    assert (result.state, calls) == ("SUCCESS", ["retry WorkerLostError", "charge"])


def test_a_task_that_had_ended_before_its_loss_is_not_retried(retrying):
    result = chain(charge.s(), echo.si("next").set(countdown=60))()
    runs.interrupt(stored.attempt().lease.run_id)
    work()
    work()
    assert (result.state, calls) == ("SUCCESS", ["charge", ("acme", "next")])

    calls.clear()
    result = charge.delay()
    fail_attempt(lease := begun(), TaskTimeout("late"), using="default", worker_id="w")
    LOSSES["a dead worker"](lease)
    work()
    work()
    assert (result.state, calls) == ("FAILURE", ["charge"])


def test_a_failure_that_was_not_stored_is_not_taken_for_an_operators_retry():
    result = charge.delay()
    lease = begun()
    # A worker reports a killed task process with the lease as it was claimed.
    assert isinstance(fail_attempt(lease, TaskTimeout("late"), using="default", worker_id="w"), runs.Failed)
    LOSSES["a dead worker"](lease)
    work()
    assert (result.state, calls) == ("FAILURE", ["charge"])


def test_an_operator_can_retry_a_poisoned_run(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"MAX_ATTEMPTS": 1}
    result = charge.delay()
    LOSSES["a crash"](begun())
    work()
    assert runs.get(result.id).state == "poisoned"
    runs.retry(result.id)
    work()
    assert (app.AsyncResult(result.id).state, calls) == ("SUCCESS", ["charge"] * 2)


def test_a_lost_member_fails_its_chord_and_a_lost_step_its_chain():
    gathered = chord([charge.s()], total.s())()
    LOSSES["a crash"](begun())
    work()
    chained = chain(charge.s(), echo.s())()
    LOSSES["a crash"](begun())
    work()
    assert [type(each.result) for each in (gathered, chained)] == [ChordError, WorkerLostError]
    assert calls == ["charge"] * 2


@pytest.mark.parametrize("lost_first", [False, True])
def test_a_step_that_was_sent_before_the_loss_goes_on(lost_first):
    result = chain(charge.s(), echo.si("next").set(countdown=60))()
    lease = stored.attempt().lease
    if not lost_first:
        Run.objects.exclude(run_id=lease.run_id).update(wake_at=Now())
        drain()
    runs.interrupt(lease.run_id)
    drain()
    work()
    assert (result.state, calls) == ("SUCCESS", ["charge", ("acme", "next")])


def test_the_tasks_that_starmap_calls_do_not_begin_again():
    result = charge.starmap([()]).delay()
    LOSSES["a crash"](begun())
    work()
    assert (result.state, calls) == ("FAILURE", ["charge"])


@pytest.mark.parametrize("is_saved", [False, True])
def test_a_start_whose_mark_is_not_confirmed_is_postponed(is_saved):
    def unanswered(*args, save=starts._commit_mark, **kwargs):
        if is_saved:
            save(*args, **kwargs)
        raise OperationalError

    result = charge.delay()
    with patch.object(starts, "_commit_mark", unanswered):
        runs.finish([execute(claimed())])
    assert calls == []
    work()
    assert (result.state, calls) == ("SUCCESS", ["charge"])


def test_a_worker_that_has_lost_the_run_does_not_begin_it():
    charge.apply_async(link_error=errback.s())
    runs.interrupt((lease := claimed()).run_id)
    execute(lease)
    assert calls == []


@app.task(name="look at the start", bind=True)
def look(self):
    is_connected = connection.connection is not None
    with patch.dict(os.environ, PGAPPNAME="of the task"), connection.cursor() as cursor:
        cursor.execute("SHOW application_name")
        (name,) = cursor.fetchone()
    other = connections.create_connection("default")
    with other.cursor() as cursor:
        cursor.execute(
            "SELECT state ? 'began_after' FROM tenantfair_run WHERE run_id = %s", [self.request.id]
        )
        (is_committed,) = cursor.fetchone()
    other.close()
    return [is_committed, is_connected, name]


def test_the_mark_is_committed_and_leaves_the_task_its_own_connection():
    result = look.delay()
    Worker(until_idle=True).run()
    assert result.result == [True, False, "of the task"]


@app.task(name="list the connections")
def own_aliases():
    return [each.alias for each in connections.all(initialized_only=True)]


def test_the_mark_leaves_no_connection_object_that_would_ignore_the_tasks_own_settings():
    results = [own_aliases.delay() for _ in range(2)]
    Worker(until_idle=True, concurrency=1).run()
    assert [each.result for each in results] == [[], []]


@app.task(name="name the session")
def session_id():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        calls.append(cursor.fetchone()[0])


def test_an_idle_session_writes_the_mark_and_serves_the_next_task(monkeypatch):
    lent, lending = [], TaskSessions.lending
    monkeypatch.setattr(TaskSessions, "lending", lambda *args: lent.append(1) or lending(*args))
    for _ in range(3):
        session_id.delay()
    result = look.delay()
    Worker(until_idle=True, concurrency=1).run()
    assert (len(calls), len(set(calls)), len(lent), result.result[0]) == (3, 1, 1, True)


def test_an_idle_session_that_has_died_costs_no_task():
    session_id.delay()
    result = look.delay()
    first_row = reuse.first_row

    def after_its_end(session, *args):
        with psycopg.connect(os.environ["DATABASE_URL"]) as other:
            other.execute("SELECT pg_terminate_backend(%s, 10000)", [session.info.backend_pid])
        calls.append(first_row(session, *args))
        return calls[-1]

    with patch.object(reuse, "first_row", after_its_end):
        Worker(until_idle=True, concurrency=1).run()
    assert (calls[1:], result.result[0]) == ([None], True)


class InTransaction(TenantFairBackend):
    @contextmanager
    def attempt_context(self, tenant_id):
        with transaction.atomic():
            yield


def test_the_mark_does_not_wait_for_a_backends_transaction(settings):
    settings.TASKS = {"default": {"BACKEND": f"{__name__}.InTransaction"}}
    result = look.delay()
    Worker(until_idle=True).run()
    assert result.result[0] is True


@app.task(name="outlast the drain")
def outlast():
    worker, has_begun, is_given_back = calls
    has_begun.wait(60)
    worker.stop()
    while not is_given_back.wait(0.01):
        pass


@app.task(name="loop", acks_late=True, reject_on_worker_lost=True)
def loop():
    calls[1].set()
    while not calls[2].wait(0.01):
        pass


def test_a_drain_timeout_spares_a_task_that_cannot_start_again(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"DEFAULT_MAX_ACTIVE_RUNS": 2}
    is_given_back = threading.Event()
    worker = Worker(concurrency=2, reserve=0, drain_timeout=0, on_event=lambda *_, **__: is_given_back.set())
    calls.extend([worker, threading.Event(), is_given_back])
    spared, repeatable = outlast.delay(), loop.delay()

    code = worker.run()
    worker._close(5)  # after 75, a worker leaves its threads to the end of its process

    assert code == 75
    assert (spared.state, runs.get(repeatable.id).state in ("ready", "queued")) == ("SUCCESS", True)
