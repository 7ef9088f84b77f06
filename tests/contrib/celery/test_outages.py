"""A lost connection fails and doubles no task, and a database that is down stops only its own tenants."""

import os
from datetime import timedelta

import psycopg
import pytest
from celery import chain, chord
from celery.exceptions import TimeoutError as CeleryTimeoutError
from django.db import OperationalError, connection

from tenantfair import runs
from tenantfair.contrib.celery import transport
from tenantfair.execution import execute
from tenantfair.execution.context import LeaseMonitor
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.contrib.celery import stored
from tests.contrib.celery.stored import broken, calls, echo, errback, fragile, stored_project, total  # noqa: F401
from tests.contrib.celery.test_attempts import lease
from tests.contrib.celery.test_backend import fresh
from tests.support.db.many_databases import down

pytestmark = pytest.mark.django_db(transaction=True)


def excusing_once():
    verdicts = [True]
    return LeaseMonitor(excuses=lambda error: bool(verdicts and verdicts.pop()))


def test_a_task_spends_one_excuse_on_an_error():
    broken.add("a")
    fragile.apply_async(["a"], link_error=errback.s())
    assert (type(execute(lease(), monitor=excusing_once())), calls) == (runs.Released, [])


def test_a_join_spends_one_excuse_on_an_error(monkeypatch):
    chord([echo.s(1)], total.s().on_error(errback.s()))()
    for _ in ("the member", "the batch's end"):
        runs.finish([stored.attempt()])
    monkeypatch.setattr(type(total._get_current_object()), "apply_async", lambda *args, **options: 1 / 0)
    assert (type(execute(lease(), monitor=excusing_once())), len(calls)) == (runs.Released, 1)


@pytest.mark.parametrize("is_id_taken", [False, True])
def test_a_task_whose_insert_was_not_answered_is_sent_once(is_id_taken):
    if is_id_taken:
        echo.apply_async(task_id="id")
    lost = []

    def lose_answer(execute, sql, params, many, context):
        result = execute(sql, params, many, context)
        if "INSERT INTO tenantfair_run" in sql and context["cursor"].rowcount and not lost:
            lost.append(sql)
            raise OperationalError from psycopg.errors.AdminShutdown()
        return result

    with connection.execute_wrapper(lose_answer):
        echo.apply_async(task_id="id")
    assert (len(lost), Run.objects.count()) == (1, 1 + is_id_taken)


@stored.app.task(name="lose the connection")
def lose_connection(sends=False):
    with connection.cursor() as cursor, psycopg.connect(os.environ["DATABASE_URL"]) as other:
        cursor.execute("SELECT pg_backend_pid()")
        other.execute("SELECT pg_terminate_backend(%s, 10000)", cursor.fetchone())
    if sends:
        echo.delay("sent")


@pytest.mark.parametrize("sends", [False, True])
@pytest.mark.parametrize(
    "following",
    [lambda: echo.si(1), lambda: chord([echo.si(1), echo.si(0)], total.s())],
    ids=["a step", "a chord"],
)
def test_a_chain_goes_on_after_a_step_whose_idle_connection_was_closed(following, sends):
    result = chain(lose_connection.si(sends), following())()
    Worker(until_idle=True).run()
    drain(now=timedelta(minutes=2))
    assert (fresh(result).result, calls.count(("acme", "sent"))) == (1, sends)


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize(("patience", "expected"), [(60, (runs.Completed, 2)), (0, (runs.Released, None))])
def test_a_step_that_ends_in_an_outage_waits_and_sends_the_next_once(
    monkeypatch, is_stored, patience, expected
):
    monkeypatch.setattr(transport, "_OUTAGE_SECONDS", patience)
    monkeypatch.setattr(transport, "_PAUSE_SECONDS", 0.001)
    chain(echo.s(1), echo.s())()
    first, refusals = lease(), [1, 2, 3]

    def refuse(execute, sql, params, many, context):
        if "INSERT INTO tenantfair_run" not in sql or not refusals:
            return execute(sql, params, many, context)
        if refusals.pop() == 3 and is_stored:
            execute(sql, params, many, context)
        raise OperationalError from psycopg.errors.AdminShutdown()

    with connection.execute_wrapper(refuse):
        outcome = execute(first, monitor=excusing_once())

    assert (type(outcome), Run.objects.count() if patience else None) == expected


@pytest.fixture
def other(east, settings, celery_project):
    """The database that `acme` does not use."""
    settings.TENANTFAIR = {**settings.TENANTFAIR, "CELERY": celery_project}
    echo.apply_async(task_id="used")
    drain()
    calls.clear()
    return east


@pytest.mark.slow
def test_a_chord_is_sent_awaited_and_joined_while_another_database_is_down(other):
    with down(other):
        result = chord([chain(echo.s(1), stored.second_time.s(), echo.s()), echo.s(2)], total.s())()
        drain(using="default")
        with pytest.raises(CeleryTimeoutError):
            result.get(timeout=0.001)
        drain(using="default", now=timedelta(minutes=2))
        assert result.get() == 3


def test_a_failure_is_passed_on_while_another_database_is_down(other):
    broken.add("a")
    with down(other):
        result = chain(fragile.s("a").on_error(errback.s()), echo.s())()
        drain(using="default")
        assert (calls, repr(fresh(result).result)) == (["errback ValueError"], "ValueError('a')")


def test_an_id_is_used_again_while_another_database_is_down(other):
    with down(other):
        result = echo.apply_async([2], task_id="used")
        drain(using="default")
        assert fresh(result).get() == 2


def test_a_result_is_not_called_pending_while_the_tenants_own_database_is_down(other):
    with tenant("east"):
        result = echo.delay()
        with down(other), pytest.raises(OperationalError):
            fresh(result).ready()
