"""A refused connection costs a Celery task none of its retries, and a task that it repeats can tell."""

from functools import partial

import pytest
from django.db.models.functions import Now

from tenantfair import runs
from tenantfair.db.sqlstates import is_refusal
from tenantfair.execution import LeaseMonitor, execute
from tenantfair.execution.sessions.task import running
from tenantfair.models import Run
from tests.contrib.celery.stored import app, calls, errback, stored_project  # noqa: F401
from tests.contrib.celery.test_attempts import lease
from tests.support.db.refusals import connect_as, refused_role  # noqa: F401

pytestmark = pytest.mark.django_db(transaction=True)


def connect_twice(self, role):
    calls.append(self.request.retries)
    if len(calls) <= 2:
        connect_as(role)


RETRYING = {"autoretry_for": (Exception,), "default_retry_delay": 0}
OPTIONS = {"plain": {}, "retrying": RETRYING, "out of retries": RETRYING | {"max_retries": 0}}


@pytest.mark.parametrize("name", OPTIONS)
def test_a_refused_task_starts_again_later_with_all_its_retries(name, refused_role, request):  # noqa: F811
    task = app.task(name=name, bind=True, shared=False, **OPTIONS[name])(connect_twice)
    request.addfinalizer(lambda: app.tasks.unregister(name))
    result = task.apply_async([refused_role], link_error=errback.s())

    for _ in range(2):
        outcome = execute(lease(), monitor=LeaseMonitor(excuses=lambda error: True))
        assert outcome.delay.total_seconds() >= 1
        runs.finish([outcome])
        Run.objects.update(wake_at=Now())
    runs.finish([execute(lease())])

    assert (result.state, calls, Run.objects.get().failures) == ("SUCCESS", [0, 0, 0], 0)


def note_delivery(self, role):
    calls.append(self.request.delivery_info["redelivered"])
    if role and len(calls) == 1:
        connect_as(role)
    if calls[-1] and self.name == "guarded":
        raise RuntimeError("an earlier attempt may have done the work")


@pytest.fixture
def define(request):
    def register(name, **options):
        request.addfinalizer(lambda: app.tasks.unregister(name))
        return app.task(name=name, bind=True, shared=False, **options)(note_delivery)

    return register


def attempt(**monitor):
    Run.objects.exclude(wake_at=None).update(wake_at=Now())
    runs.finish([execute(lease(), monitor=LeaseMonitor(excuses=is_refusal, **monitor))])


@pytest.fixture
def attempt_without_a_call(refused_role, monkeypatch):  # noqa: F811
    monkeypatch.setattr(running, "reserve", lambda aliases: connect_as(refused_role))
    return partial(attempt, scarce_aliases=lambda: ("default",))


@pytest.mark.parametrize("name", OPTIONS)
def test_it_is_redelivered_however_often_it_is_put_off(name, define, refused_role, attempt_without_a_call):  # noqa: F811
    result = define(name, **OPTIONS[name]).delay(refused_role)

    for step in (attempt, attempt_without_a_call, attempt):
        step()

    assert (result.state, calls) == ("SUCCESS", [False, True])


def test_a_task_that_was_never_called_is_not_redelivered(define, attempt_without_a_call):
    define("plain").delay(None)

    attempt_without_a_call()
    assert calls == []
    attempt()

    assert calls == [False]


def test_a_refusal_in_a_hook_before_the_task_is_no_delivery(define, refused_role):  # noqa: F811
    roles = [refused_role]
    define("hooked", before_start=lambda *_: roles and connect_as(roles.pop())).delay(None)

    attempt()
    attempt()

    assert calls == [False]


def test_being_put_off_does_not_hide_an_earlier_crash(define, attempt_without_a_call):
    define("plain").delay(None)
    runs.finish([runs.Released(lease(), started=True)])

    attempt_without_a_call()
    attempt()

    assert calls == [True]


def test_an_operators_retry_passes_the_guard(define, refused_role):  # noqa: F811
    result = define("guarded").delay(refused_role)
    attempt()
    attempt()

    runs.retry(result.id)
    attempt()

    assert (runs.get(result.id).state, calls) == ("completed", [False, True, False])
