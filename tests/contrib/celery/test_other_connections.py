"""A caller that cannot use its own connection never waits for Django's pool, and no call empties it."""

import asyncio

import pytest
from celery import chord, group
from celery.app.task import Context
from celery.exceptions import TimeoutError as CeleryTimeoutError
from django.db import connection, connections, transaction
from django.db.backends.signals import connection_created
from health_check.contrib.celery import Ping

from tenantfair.db import internals
from tenantfair.models import Run
from tests.contrib.celery.stored import app, echo, stored_project  # noqa: F401
from tests.support.db.rows import result
from tests.support.db.threads import in_django_thread
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def sessions(transactional_db, monkeypatch):
    """Give the database a pool of one, which this thread holds. Return the sessions that are used later."""

    def note(connection, **_):
        assert all(each.closed or each is connection.connection for each in used)
        used.append(connection.connection)

    used = []
    connection.close()
    with monkeypatch.context() as patch:
        patch.setitem(connections.settings["default"]["OPTIONS"], "pool", {"min_size": 1, "timeout": 30})
        connection.ensure_connection()
        connection_created.connect(note)
        yield used
        connection_created.disconnect(note)
        connection.close()
        internals.discard_pool(connection, 5)


def in_views(function):
    async def view():
        return function()

    async def server():
        return await asyncio.gather(view(), view(), view())

    return asyncio.run(server())


def test_views_send_and_read_beside_a_full_pool_with_one_connection_at_a_time(sessions, monkeypatch):
    timeouts, take = [], connection.pool.getconn
    monkeypatch.setattr(connection.pool, "getconn", lambda timeout=30: timeouts.append(timeout) or take(0.01))

    assert in_views(lambda: echo.delay().state) == ["PENDING"] * 3

    assert Run.objects.filter(tenant_id="acme").count() == 3
    assert {each.closed for each in sessions} == {True}
    assert max(timeouts) < 0.1
    assert connection.pool.get_stats()["requests_waiting"] <= 1


def test_a_transaction_that_holds_the_last_connection_sends_at_once(monkeypatch):
    monkeypatch.setattr(app.tasks["echo"], "send_at_once", True, raising=False)
    with transaction.atomic():
        echo.delay()
        transaction.set_rollback(True)

    assert Run.objects.count() == 1


def test_a_free_connection_of_the_pool_is_used_and_given_back(sessions, monkeypatch):
    monkeypatch.setattr("tenantfair.db.other_connections._POOL_SECONDS", 30)
    pooled = connection.connection
    connection.close()

    in_views(echo.delay)

    assert sessions == [pooled] * 3


def wait_in_vain():
    with pytest.raises(CeleryTimeoutError):
        echo.delay().get(timeout=0.01)


CALLS = {
    "health check": lambda: Ping(app).run(),
    "delay": echo.delay,
    "group": lambda: group(echo.s(), echo.s()).delay().save(),
    "chord": lambda: chord([echo.s(), echo.s()], echo.s()).delay(),
    "state": lambda: app.AsyncResult("id").state,
    "get": wait_in_vain,
    "revoke": lambda: echo.delay().revoke(),
    "forget": lambda: app.AsyncResult("id").forget(),
    "failure": lambda: app.backend.mark_as_failure(
        "id",
        ValueError(),
        request=Context(id="id", group="g", chord=echo.s(), chain=[echo.s().set(task_id="next")]),
    ),
    "length": lambda: app.connection().default_channel.client.llen("celery"),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_call_in_a_helper_thread_keeps_no_connection(sessions, name):
    def call():
        CALLS[name]()
        return connection.connection

    report_worker()
    connection.close()
    assert (result(in_django_thread(call)), bool(sessions)) == (None, True)


def test_the_callers_own_connection_and_transaction_stay():
    own = connection.connection
    echo.delay()
    assert connection.connection is own
    with transaction.atomic():
        echo.delay()
        transaction.set_rollback(True)
    assert Run.objects.count() == 1
