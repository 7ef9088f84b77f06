"""Every way in which a task can end reaches its hooks, its callbacks and the result backend."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from celery import Task, signals
from celery.exceptions import Reject, SoftTimeLimitExceeded
from django.db import Error, connection, transaction
from django.db.models.functions import Now

from tenantfair import runs
from tenantfair.contrib.celery import attempts, revoking
from tenantfair.exceptions import TaskTimeout
from tenantfair.execution.execute import fail_attempt
from tenantfair.execution.resolve import MOST_MISFITS
from tenantfair.models import Run
from tenantfair.testing import drain, enqueued
from tests.contrib.celery import stored
from tests.contrib.celery.stored import any_backend, app, calls, stored_project  # noqa: F401
from tests.contrib.celery.test_attempts import lease

pytestmark = pytest.mark.django_db(transaction=True)


@app.task(name="hear")
def hear(word):
    Run.objects.exists()  # as a hook would, it needs a connection that works
    calls.append(word)


class Hooked(Task):
    def on_success(self, *args):
        hear("on_success")

    def on_failure(self, *args):
        hear("on_failure")


def leave_query_running():
    """Leave the connection as a soft limit does that interrupts a query."""
    connection.ensure_connection()
    connection.connection.pgconn.send_query(b"SELECT 1")  # its answer is never read


def lose_connection():
    with suppress(Error):
        connection.cursor().execute("SELECT pg_terminate_backend(pg_backend_pid())")


ERRORS = {
    "raise": KeyError,
    "throws": EOFError,
    "soft": SoftTimeLimitExceeded,
    "exit": SystemExit,
    "reject": Reject,
}


@app.task(name="act", base=Hooked, bind=True, max_retries=1, throws=(EOFError,))
def act(self, *steps):
    actions = {
        "query": leave_query_running,
        "disconnect": lose_connection,
        "begin": transaction.atomic().__enter__,
        "retry": lambda: self.retry(countdown=0),
        "send": lambda: hear.delay("sent").id,
        "large": lambda: "x" * 2**24,
        "object": object,
    }
    value = None
    for step in steps:
        if step in ERRORS:
            raise ERRORS[step]
        value = actions[step]()
    return value


def kill(result):
    runs.finish([fail_attempt(lease(), TaskTimeout("late"), using="default", worker_id="w")])


def crash(result):
    runs.finish([runs.Crashed(lease(), {"exception_class_path": "builtins.OSError", "traceback": ""})])


def poison(result):
    Run.objects.update(claim_attempts=100)


def abandon(result):
    Run.objects.update(claim_abandons=MOST_MISFITS)


def failure(error, heard=("link_error", "on_failure", "task_failure")):
    return "FAILURE", error, list(heard)


SUCCESS = "SUCCESS", "NoneType", ["link", "on_success"]
REVOKED = "REVOKED", "TaskRevokedError", ["task_revoked"]
# What is sent, what then happens to its run, and the state, the result's class and who hears of it.
ENDS = {
    "return": (act.s(), None, SUCCESS),
    "raise": (act.s("raise"), None, failure("KeyError")),
    "expected error": (act.s("throws"), None, failure("EOFError")),
    "retry limit": (act.s("retry"), None, failure("MaxRetriesExceededError")),
    "reject": (act.s("reject"), None, failure("Reject")),
    "soft limit": (act.s("query", "soft"), None, failure("SoftTimeLimitExceeded")),
    "soft limit, caught": (act.s("query"), None, SUCCESS),
    "soft limit, then a task": (act.s("query", "send"), None, ("SUCCESS", "str", [*SUCCESS[2], "sent"])),
    "lost connection": (act.s("disconnect"), None, SUCCESS),
    "return in a transaction": (act.s("begin"), None, failure("TransactionLeftOpen")),
    "raise in a transaction": (act.s("begin", "raise"), None, failure("KeyError")),
    "hard limit": (act.s(), kill, failure("TimeLimitExceeded")),
    "exit": (act.s("exit"), None, failure("WorkerLostError")),
    "crash": (act.s(), crash, SUCCESS),
    "poison": (act.s(), poison, failure("WorkerLostError")),
    "revoke": (act.s(), lambda result: result.revoke(), REVOKED),
    "cancel": (act.s(), lambda result: [runs.cancel(result.id) for _ in range(2)], REVOKED),
    "bulk cancel": (act.s(), lambda result: runs.cancel_many(tenant_id="acme"), REVOKED),
    "expiry": (act.s().set(expires=-1), None, REVOKED),
    "unknown task": (app.signature("gone"), abandon, failure("NotRegistered", ["link_error"])),
    "oversized result": (act.s("large"), None, failure("MessageTooLarge")),
    "unserializable result": (act.s("object"), None, failure("EncodeError")),
}


@app.task(name="link")
def link(value):
    hear("link")


@pytest.fixture(autouse=True)
def receivers():
    def receiver(signal, **_):
        hear(signal.name)

    for signal in (signals.task_failure, signals.task_revoked):
        signal.connect(receiver)
    yield
    for signal in (signals.task_failure, signals.task_revoked):
        signal.disconnect(receiver)


@pytest.mark.parametrize("end", ENDS)
def test_an_end_is_stored_and_heard_once(end, any_backend):  # noqa: F811
    signature, event, expected = ENDS[end]
    result = signature.apply_async(link=link.s(), link_error=hear.si("link_error"))
    if event is not None:
        event(result)
    drain()
    Run.objects.exclude(wake_at=None).update(wake_at=Now())
    drain()
    assert (result.state, type(result.result).__name__, sorted(calls)) == expected


def test_a_cancel_that_is_rolled_back_is_not_announced(any_backend):  # noqa: F811
    result = act.delay()
    with transaction.atomic():
        runs.cancel(result.id)
        transaction.set_rollback(True)
    assert (result.state, calls) == ("PENDING", [])


@pytest.mark.parametrize("in_bulk", [False, True])
def test_a_worker_announces_a_cancel_if_its_own_process_could_not(any_backend, monkeypatch, in_bulk):  # noqa: F811
    def a_while_later():
        Run.objects.exclude(wake_at=None).update(wake_at=Now())
        drain()

    result = act.delay()
    with monkeypatch.context() as outage:
        outage.setattr(revoking, "announce", lambda _: 1 / 0)
        outage.setattr("celery.app.autoretry.get_exponential_backoff_interval", lambda **_: 600)
        if in_bulk:
            runs.cancel_many(tenant_id=runs.ALL_TENANTS, queue="celery")
        else:
            runs.cancel(result.id)
        a_while_later()
    assert calls == []

    a_while_later()

    assert (result.state, calls) == ("REVOKED", ["task_revoked"])


def test_an_announced_cancel_leaves_no_reminder(any_backend):  # noqa: F811
    runs.cancel(act.delay().id)

    assert not Run.objects.filter(task_path__endswith="announce_cancelled").exists()


@pytest.mark.parametrize("end", ["cancel", "bulk cancel"])
def test_a_test_that_does_not_commit_sees_no_reminder(any_backend, end):  # noqa: F811
    signature, cancel, _ = ENDS[end]
    with transaction.atomic():
        cancel(result := signature.delay())

        assert [str(run.run_id) for run in enqueued()] == [result.id]
        assert drain(now="1h", limit=0) == []
        assert calls == ["task_revoked"]


def test_a_poisoned_task_is_pending_again_after_an_operators_retry():
    poison(result := act.delay())
    drain()
    runs.retry(result.id)
    assert result.state == "PENDING"


class Tomorrow(datetime):
    @classmethod
    def now(cls, tz=UTC):
        return datetime.now(tz) + timedelta(days=1)


@pytest.mark.parametrize(
    ("task", "has_started", "state"),
    [("echo", True, "SUCCESS"), ("second_time", True, "SUCCESS"), ("second_time", False, "REVOKED")],
)
def test_a_message_expires_only_before_its_first_start(task, has_started, state, monkeypatch):
    monkeypatch.setattr(app.tasks[task], "acks_late", True)
    result = app.tasks[task].apply_async([1], expires=600)
    if task == "second_time":
        drain()
        Run.objects.update(wake_at=Now())
    if has_started:
        runs.finish([runs.Released(stored.attempt().lease, started=False, interrupted=True)])
    monkeypatch.setattr(attempts, "datetime", Tomorrow)
    drain()
    assert result.state == state
