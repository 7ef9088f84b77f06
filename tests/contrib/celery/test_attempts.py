"""A worker hands a run to Celery, whose rules decide how it goes on."""

import logging
from contextlib import ExitStack
from datetime import timedelta

import pytest
from celery import chain, signals

from tenantfair import claim, policy, runs
from tenantfair.exceptions import TaskTimeout
from tenantfair.execution import execute
from tenantfair.execution.context import LeaseMonitor
from tenantfair.execution.execute import fail_attempt
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.contrib.celery import project
from tests.contrib.celery.project import again, app, calls, errback, hooked, note, polite, reject
from tests.support.admin_pages import page_of, run_url

pytestmark = pytest.mark.django_db

LATER = timedelta(hours=1)


@pytest.fixture
def sent_signals():
    sent = []
    with ExitStack() as stack:
        for name in (
            "task_prerun",
            "task_success",
            "task_retry",
            "task_failure",
            "task_revoked",
            "task_postrun",
        ):

            def receiver(name=name, **_):
                sent.append(name)

            getattr(signals, name).connect(receiver, weak=False)
            stack.callback(getattr(signals, name).disconnect, receiver)
        yield sent


def lease():
    policy.synchronize()
    return claim.claim_due(1, allow_in_transaction=True).leases[0]


def error_classes(result):
    return [error["exception_class_path"] for error in runs.get(result.id).errors]


def test_hooks_and_signals_surround_a_success(sent_signals):
    hooked.delay()
    drain()
    assert calls == ["before_start", "on_success", "after_return SUCCESS"]
    assert sent_signals == ["task_prerun", "task_success", "task_postrun"]


def test_an_error_fails_the_run_at_once_and_calls_each_hook_once(sent_signals):
    result = hooked.apply_async(("value",), link_error=errback.s())
    drain(now=LATER)
    assert calls == ["before_start", "errback ValueError", "on_failure ValueError", "after_return FAILURE"]
    assert sent_signals == ["task_prerun", "task_failure", "task_postrun"]
    assert (runs.get(result.id).state, error_classes(result)) == ("failed", ["builtins.ValueError"])


def test_task_received_has_the_request_of_a_worker():
    def receiver(request, **_):
        calls.append((request.name, request.args, request.errbacks[0]["task"]))

    signals.task_received.connect(receiver)
    note.apply_async([1], link_error=errback.s())
    drain()
    signals.task_received.disconnect(receiver)
    assert calls[0] == ("shop.note", [1], "shop.errback")


def test_autoretry_for_follows_max_retries():
    result = hooked.delay("connection")
    drain(now=LATER)
    assert [call for call in calls if call.startswith("on_")] == [
        "on_retry ConnectionError",
        "on_failure ConnectionError",
    ]
    assert error_classes(result) == ["builtins.ConnectionError"] * 2


def test_retry_continues_the_same_run_with_its_new_arguments_and_records_the_error():
    result = again.delay("a")
    drain()
    run = runs.get(result.id)
    assert (run.state, run.failures, error_classes(result)) == ("scheduled", 1, ["builtins.ValueError"])
    assert drain(now=timedelta(seconds=50)) == []
    drain(now=LATER)
    assert calls == [("a", 0), ("a!", 1), ("a!!", 2)]
    assert (Run.objects.count(), runs.get(result.id).state) == (1, "failed")


def test_a_retry_without_exc_records_the_error_that_is_being_handled():
    result = polite.delay()
    drain()
    assert error_classes(result) == ["builtins.ZeroDivisionError"]


def test_a_retry_without_an_exception_is_no_failure_and_an_operator_can_renew_it(admin_client):
    result = project.poll.delay()
    drain()
    assert (runs.get(result.id).state, runs.get(result.id).failures, error_classes(result)) == (
        "scheduled",
        0,
        [],
    )
    assert "Retry limit" not in page_of(admin_client.get(run_url(Run.objects.get().pk))).text

    for _ in range(2):
        drain(now=LATER)
        runs.retry(result.id)

    assert calls == [*range(7)] * 2
    assert error_classes(result) == ["celery.exceptions.MaxRetriesExceededError"] * 2


def test_retry_may_choose_another_queue():
    result = again.delay("a", queue="slow", countdown=0)
    assert len(drain(queues=["celery"])) == 1
    assert runs.get(result.id).queue_name == "slow"
    assert len(drain(queues=["slow"])) == 2


def test_celery_may_retry_more_often_than_a_run_counts_failures():
    result = again.delay("a")
    Run.objects.update(retry_limit=1)
    drain(now=LATER)
    assert (len(calls), runs.get(result.id).state) == (3, "failed")


def test_an_operators_retry_gives_the_task_all_its_retries_again():
    result = again.delay("a")
    drain(now=LATER)
    calls.clear()
    runs.retry(result.id)
    drain(now=LATER)
    assert calls == [("a!!", 0), ("a!!!", 1), ("a!!!!", 2)]


@pytest.mark.parametrize("retries", [0, 2])
def test_an_operators_retry_after_one_attempt_ignores_the_expiry_and_resets_the_retries(retries):
    result = again.apply_async(["a"], expires=-1, retries=retries)
    runs.finish([fail_attempt(lease(), TaskTimeout("late"), using="default", worker_id="w")])
    runs.retry(result.id)
    drain(now=LATER)
    assert calls == [("a", 0), ("a!", 1), ("a!!", 2)]


def test_ignore_completes_the_run():
    result = hooked.delay("ignore")
    drain()
    assert (runs.get(result.id).state, calls) == ("completed", ["before_start"])


@pytest.mark.parametrize(("requeue", "outcome"), [(True, runs.Retry), (False, runs.Failed)])
def test_reject_delivers_again_only_with_requeue(requeue, outcome):
    reject.delay(requeue)
    assert type(execute(lease())) is outcome


def test_an_expired_task_is_revoked_and_not_called(sent_signals):
    result = note.apply_async(expires=-1)
    drain()
    assert (calls, sent_signals, runs.get(result.id).state) == ([], ["task_revoked"], "cancelled")


def test_a_chain_passes_results_on():
    chain(note.s("first"), note.s("second")).delay()
    drain()
    assert [call[1] for call in calls] == [("first",), ("first", "second")]


def test_a_task_that_exits_counts_as_a_lost_worker():
    hooked.delay("exit")
    drain(now=LATER)
    assert calls == ["before_start", "on_failure WorkerLostError", "after_return FAILURE"]


def test_celery_learns_of_a_task_that_was_killed_at_its_limit():
    hooked.apply_async(time_limit=5, link_error=errback.s())
    outcome = fail_attempt(lease(), TaskTimeout("late"), using="default", worker_id="w")
    assert isinstance(outcome, runs.Failed)
    assert calls == ["errback TimeLimitExceeded", "on_failure TimeLimitExceeded", "after_return FAILURE"]


def test_a_success_that_celery_has_stored_is_not_failed_by_the_limit_afterwards():
    # The limit passes during the call, and no worker is there to interrupt it.
    hooked.apply_async(time_limit=1e-9, link_error=errback.s())
    assert isinstance(execute(lease()), runs.Completed)
    assert calls == ["before_start", "on_success", "after_return SUCCESS"]


@pytest.mark.parametrize(
    ("options", "seconds"),
    [
        ({"soft_time_limit": 600}, 660),
        ({"soft_time_limit": 60}, 120),
        ({"soft_time_limit": 30}, 60),
        ({"soft_time_limit": 600, "time_limit": 610}, 610),
    ],
)
def test_the_default_timeout_counts_from_a_longer_soft_limit(settings, options, seconds):
    settings.TENANTFAIR = settings.TENANTFAIR | {"DEFAULT_TIMEOUT": 60}
    monitor = LeaseMonitor()
    hooked.apply_async(**options)
    assert isinstance(execute(lease(), monitor=monitor), runs.Completed)
    assert monitor.control.timeout == seconds


def test_an_error_after_the_limit_is_reported_as_the_limit():
    hooked.apply_async(("value",), time_limit=1e-9)
    assert execute(lease()).error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"
    assert calls == ["before_start", "on_failure TimeLimitExceeded", "after_return FAILURE"]


def test_an_error_that_an_outage_explains_is_kept_from_celery():
    hooked.apply_async(("value",), link_error=errback.s())
    outcome = execute(lease(), monitor=LeaseMonitor(excuses=lambda error: isinstance(error, ValueError)))
    assert isinstance(outcome, runs.Released)
    assert calls == ["before_start"]


def test_an_unknown_task_waits_for_a_worker_that_has_it():
    app.send_task("shop.of_the_next_release")
    (outcome,) = drain()
    assert outcome.reason == "the Celery app has no task 'shop.of_the_next_release'"


def test_task_modules_applies(settings):
    note.delay()
    settings.TENANTFAIR = {**settings.TENANTFAIR, "TASK_MODULES": ["shop"]}
    (outcome,) = drain()
    assert (calls, outcome.reason) == ([], "'tests.contrib.celery.project' is not among TASK_MODULES")


class Noted:
    """Notes that it is unpickled."""

    def __reduce__(self):
        return _loaded, ()


def test_a_pickle_is_loaded_only_if_the_app_accepts_it(conf):
    refused = note.apply_async((Noted(),), serializer="pickle")
    drain()
    assert (calls, error_classes(refused)) == ([], ["kombu.exceptions.ContentDisallowed"])
    conf.accept_content = ["json", "pickle"]
    runs.retry(refused.id)
    drain()
    assert calls == ["loaded", (None, (None,), {})]


def _loaded():
    calls.append("loaded")


def test_no_argument_or_result_is_logged(caplog):
    with caplog.at_level(logging.DEBUG):
        note.delay("s3cret")
        hooked.apply_async(kwargs={"error": "value"}, kwargsrepr="s3cret")
        drain()
    assert caplog.records
    assert not any("s3cret" in repr(vars(record)) for record in caplog.records)


def test_each_failure_is_one_line_whose_traceback_starts_in_the_task(caplog):
    result = hooked.delay("connection")
    drain(now=LATER)
    *retries, last = [record for record in caplog.records if hasattr(record, "run_id")]
    assert ({record.event for record in retries}, last.event) == ({"attempt_failed"}, "run_failed")
    assert "(attempt 1, again in " in retries[0].getMessage()
    logged = [logging.Formatter().format(record) for record in (*retries, last)]
    for text in (*logged, *(error["traceback"] for error in runs.get(result.id).errors)):
        assert text.split('File "')[1].startswith(project.__file__)
