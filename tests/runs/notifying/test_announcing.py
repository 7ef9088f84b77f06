"""The project hears of the ends that no task sees."""

import logging
import threading
import time
from types import SimpleNamespace

import pytest
from django.db import transaction

from tenantfair import policy, runs
from tenantfair.compat import signals
from tenantfair.exceptions import RunPoisoned
from tenantfair.models import Run
from tenantfair.signals import runs_cancelled
from tenantfair.tenants import current_tenant
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.support.factories import LONG_AGO
from tests.support.tasks import echo
from tests.support.worker_parts import run_until_idle, running, until

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def heard():
    policy.synchronize()
    calls = []

    def receiver(**arguments):
        calls.append(arguments | {"tenant": current_tenant()})

    for signal in (signals.task_finished, runs_cancelled):
        signal.connect(receiver)
    yield calls
    for signal in (signals.task_finished, runs_cancelled):
        signal.disconnect(receiver)


def doomed():
    run_id = runs.enqueue(echo, tenant_id="acme")
    Run.objects.update(claim_attempts=99)
    return run_id


def errors(caplog):
    return [record for record in caplog.records if record.levelno >= logging.ERROR]


@pytest.mark.parametrize("work", [drain, run_until_idle])
def test_a_poisoned_run_is_announced_once_as_a_failure(heard, caplog, work):
    run_id = doomed()
    work()
    (call,) = heard
    result = call["task_result"]
    assert (result.id, result.status, call["tenant"]) == (str(run_id), "FAILED", "acme")
    assert result.errors[-1].exception_class is RunPoisoned
    assert len(errors(caplog)) == 1


def test_a_receiver_that_hangs_holds_up_no_claim():
    entered, release = threading.Event(), threading.Event()

    def hang(task_result, **_):
        if task_result.status == "FAILED":
            entered.set()
            release.wait()

    doomed()
    signals.task_finished.connect(hang)
    with running(Worker()):
        try:
            until(entered.is_set, "the receiver is called")
            assert runs.wait(runs.enqueue(echo, tenant_id="globex"), timeout=60).state == "completed"
        finally:
            release.set()
            signals.task_finished.disconnect(hang)


@pytest.mark.parametrize("work", [drain, run_until_idle])
def test_expired_runs_are_each_named_once_and_are_no_errors(heard, caplog, work):
    ids = runs.enqueue_many([runs.NewRun(task=echo, tenant_id="acme", expires=LONG_AGO)] * 1200)
    work()
    assert sorted(run_id for call in heard for run_id in call["run_ids"]) == sorted(ids)
    assert {call["expired"] for call in heard} == {True}
    assert not errors(caplog)


@pytest.mark.parametrize("cancel", [runs.cancel, lambda _: runs.cancel_many(tenant_id="acme")])
def test_a_cancel_is_announced_if_it_commits(heard, cancel):
    run_id = runs.enqueue(echo, tenant_id="acme")
    with transaction.atomic():
        cancel(run_id)
        transaction.set_rollback(True)
    cancel(run_id), cancel(run_id)
    assert [(call["run_ids"], call["expired"], call["using"]) for call in heard] == [
        ([run_id], False, "default")
    ]


@pytest.mark.parametrize("drain_timeout", [0, 600])
def test_a_stopping_worker_sends_its_signals_in_time_or_says_how_many_it_drops(
    monkeypatch, caplog, drain_timeout
):
    release, sent = threading.Event(), []

    def receiver(run_ids, **_):
        release.wait()
        sent.extend(run_ids)

    ids = [runs.enqueue(echo, tenant_id=tenant, expires=LONG_AGO) for tenant in "abcdef"]
    worker = Worker(drain_timeout=drain_timeout)
    runs_cancelled.connect(receiver)
    try:
        with running(worker):
            until(
                lambda: sum(each.context.announcements.unfinished for each in worker._runtimes) == 6,
                "all expire",
            )
            # The receivers return only once the worker waits for them.
            clock = SimpleNamespace(monotonic=time.monotonic, sleep=lambda _: release.set())
            monkeypatch.setattr("tenantfair.worker.worker.time", clock)
        assert set(sent) == (set(ids) if drain_timeout else set())
        assert ("drops 6 signals" in caplog.text) == (not drain_timeout)
    finally:
        release.set()
        runs_cancelled.disconnect(receiver)
