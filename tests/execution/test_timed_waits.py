"""A wait ends with a signal or with its time, and the task learns which."""

from datetime import datetime, timedelta

import pytest
from django.utils import timezone

from tenantfair import runs, task
from tenantfair.exceptions import InvalidRun
from tenantfair.execution import AttemptEnded
from tenantfair.models import Run
from tenantfair.testing import drain, make_context
from tests.support.admin_pages import person, run_url
from tests.support.factories import LONG_AGO, claim, policy_in_force

pytestmark = pytest.mark.django_db

ERROR = {"exception_class_path": "builtins.ValueError", "traceback": "no"}
DAY, NOW = timedelta(days=1), timedelta(0)


@task(takes_context=True)
def approve(context, until=None):
    if "yes" in context.signals:
        return "approved"
    if context.timed_out:
        return "timed out"
    context.wait(**{"until": datetime.fromisoformat(until)} if until else {"timeout": "3 days"})


def enqueue(*args, **options):
    policy_in_force()
    return runs.enqueue(approve, args=args, tenant_id="acme", **options)


def lease():
    (found,) = claim().leases
    return found


def result_of(run_id, now=None):
    drain(now=now)
    return runs.get(run_id).result


@pytest.mark.parametrize(("begins", "early", "late"), [(None, "71h", "73h"), ("1d", "95h", "97h")])
def test_a_wait_times_out_after_its_time(begins, early, late):
    run_id = enqueue(run_after=begins)
    assert (result_of(run_id, early), result_of(run_id, late)) == (None, "timed out")


def test_a_signal_ends_the_wait_and_operators_can_send_one():
    run_id = enqueue()
    drain()
    page = person("view_run", "signal_run").get(run_url(Run.objects.get().pk)).text
    assert ("waits for a signal until" in page, "Send a signal" in page) == (True, True)
    runs.signal(run_id, "yes")
    assert result_of(run_id) == "approved"


@pytest.mark.parametrize("name", ["delay", "until"])
def test_a_signal_before_the_wait_is_stored_is_not_missed(name):
    run_id, held = enqueue(), lease()
    runs.signal(run_id, "yes")
    runs.finish([runs.Waiting(held, **{name: DAY if name == "delay" else timezone.now() + DAY})])
    assert result_of(run_id) == "approved"


def test_a_late_signal_wins_until_the_claim():
    run_id = enqueue()
    runs.finish([runs.Waiting(lease(), delay=NOW)])
    runs.signal(run_id, "irrelevant")
    assert [type(outcome) for outcome in drain()] == [runs.Waiting]


@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (lambda held: runs.Retry(held, ERROR, NOW), "timed out"),
        (lambda held: runs.Crashed(held, ERROR), "timed out"),
        (runs.Yielded, "timed out"),
        (lambda held: runs.Snoozed(held, delay=NOW), None),
    ],
)
def test_a_timeout_lasts_until_the_task_waits_or_snoozes(outcome, expected):
    run_id = enqueue()
    runs.finish([runs.Waiting(lease(), delay=NOW)])
    runs.finish([outcome(lease())])
    assert result_of(run_id, "1m") == expected


@pytest.mark.parametrize("is_running", [True, False])
@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (lambda held: runs.Retry(held, ERROR, NOW), "timed out"),
        (lambda held: runs.Crashed(held, ERROR), "timed out"),
        (lambda held: runs.Waiting(held, until=LONG_AGO), "approved"),
        (lambda held: runs.Snoozed(held, delay=NOW), "approved"),
    ],
)
def test_a_signal_after_a_timeout_is_kept_from_retries(outcome, expected, is_running):
    run_id = enqueue()
    runs.finish([runs.Waiting(lease(), delay=NOW)])
    held = lease()
    if is_running:
        runs.signal(run_id, "yes")
    runs.finish([outcome(held)])
    runs.signal(run_id, "yes")
    assert result_of(run_id, "1m") == expected


@pytest.mark.parametrize(
    "retry", [runs.retry, lambda _: runs.retry_many(tenant_id=runs.ALL_TENANTS, task=approve)]
)
@pytest.mark.parametrize("sent", ["before", "after", None])
def test_a_wait_that_has_timed_out_stays_so_through_an_operators_retry(retry, sent):
    run_id = enqueue()
    runs.finish([runs.Waiting(lease(), delay=NOW)])
    held = lease()
    if sent == "before":
        runs.signal(run_id, "yes")
    runs.finish([runs.Failed(held, ERROR)])
    retry(run_id)
    if sent == "after":
        runs.signal(run_id, "yes")
    assert result_of(run_id) == "timed out"


def test_a_signal_after_a_timeout_reaches_a_task_that_yields():
    run_id = enqueue()
    runs.finish([runs.Waiting(lease(), delay=NOW)])
    held = lease()
    runs.signal(run_id, "yes")
    runs.finish([runs.Yielded(held)])
    assert result_of(run_id) == "approved"


def test_a_second_signal_does_not_make_the_first_one_late():
    run_id = enqueue()
    runs.finish([runs.Waiting(lease(), delay=NOW)])
    runs.signal(run_id, "yes")
    runs.finish([runs.Retry(lease(), ERROR, NOW)])
    runs.signal(run_id, "irrelevant")
    assert result_of(run_id) == "approved"


@pytest.mark.parametrize("wake", [runs.interrupt, lambda run_id: runs.signal(run_id, "irrelevant")])
def test_until_keeps_the_end_when_the_task_waits_again(wake):
    run_id = enqueue((end := timezone.now() + DAY).isoformat())
    drain()
    wake(run_id)
    assert (len(drain()), runs.get(run_id).wake_at) == (1, end)


@pytest.mark.parametrize(
    "outcome", [lambda held: runs.Snoozed(held, delay=DAY), lambda held: runs.Retry(held, ERROR, DAY)]
)
def test_a_signal_ends_no_snooze_or_back_off_that_follows_a_wait(outcome):
    run_id = enqueue()
    runs.finish([runs.Waiting(lease(), delay=NOW)])
    runs.finish([outcome(lease())])
    assert runs.signal(run_id, "yes").state == "scheduled"


def test_a_batch_stays_open_during_the_wait():
    batch_id = runs.enqueue_batch([runs.NewRun(task=approve)], tenant_id="acme")
    drain()
    assert runs.get_batch(batch_id).state == "open"
    drain(now="4d")
    assert runs.get_batch(batch_id).state == "completed"


def test_the_immediate_backend_skips_to_the_timeout(settings):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.immediate.ImmediateBackend"}}
    assert approve.using(tenant="acme").enqueue().return_value == "timed out"


@pytest.mark.parametrize(
    "times", [{"timeout": -1}, {"timeout": "soon"}, {"until": "3d"}, {"timeout": 1, "until": timezone.now()}]
)
def test_a_bad_time_is_refused(times):
    with pytest.raises(InvalidRun):
        make_context(approve).wait(**times)


def test_a_test_context_reaches_each_branch(django_assert_num_queries):
    with django_assert_num_queries(0):
        assert approve.call(make_context(approve, signals=["yes"])) == "approved"
        assert approve.call(make_context(approve, timed_out=True)) == "timed out"
        context = make_context(approve, tenant_id=7, state=1)
        context.checkpoint(context.state + 1)
        with pytest.raises(AttemptEnded) as ended:
            approve.call(context)
    assert (context.tenant_id, context.state, ended.value.outcome.delay) == ("7", 2, 3 * DAY)
