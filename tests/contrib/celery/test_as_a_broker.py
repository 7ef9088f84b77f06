"""Messages and errors are those that code written for Redis expects."""

import base64
import json
import logging
from datetime import timedelta
from uuid import UUID

import pytest
from celery import chord
from celery.exceptions import OperationalError
from celery.exceptions import TimeoutError as CeleryTimeoutError
from django import db
from django.db import connection, transaction
from kombu.exceptions import EncodeError
from psycopg.errors import ReadOnlySqlTransaction

from tenantfair import policy, runs
from tenantfair.contrib.celery.exceptions import ResultLost
from tenantfair.exceptions import BacklogFull, WaitRefused
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.contrib.celery import stored
from tests.contrib.celery.stored import app, broken, calls, echo, errback, fragile, stored_project, total  # noqa: F401

pytestmark = pytest.mark.django_db(transaction=True)

LATER = timedelta(minutes=2)


@app.task(name="properties", bind=True)
def properties(self):
    calls.append((self.request.properties, self.request.headers))


def test_a_megabyte_passes_through_a_retry_a_chord_and_a_result():
    large = "x" * 2**20
    result = chord([stored.second_time.s(large)], echo.s())()
    drain(now=LATER)
    assert result.get() == [large]


def test_a_limit_that_is_set_counts_the_bytes_that_celery_writes(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "MAX_PAYLOAD_BYTES": 10_000}
    result = echo.delay(quotes := '"' * 4500)
    for too_large in ({"args": [quotes * 2]}, {"headers": {"a": quotes * 2}}, {"option": quotes * 2}):
        with pytest.raises(EncodeError, match="MAX_PAYLOAD_BYTES is 10000"):
            echo.apply_async(**too_large)
    drain()
    assert result.get() == quotes


def test_extra_options_reach_the_request_in_a_form_that_the_last_release_loads():
    properties.apply_async(user=UUID(int=1), app_id="shop", odd=Ellipsis)
    keys = "body content_encoding content_type headers priority queue reply_to sender"
    assert sorted(Run.objects.get().args[0]) == keys.split()
    drain()
    ((found, headers),) = calls
    assert (found["user"], found["app_id"], found["odd"], headers) == (UUID(int=1), "shop", "Ellipsis", None)


def test_a_plain_message_stores_no_options():
    echo.delay()
    assert "options" not in Run.objects.get().args[0]["headers"]


def test_a_wait_with_a_timeout_that_cannot_succeed_raises_celerys_timeout():
    with transaction.atomic():
        result = echo.delay()
        with pytest.raises(CeleryTimeoutError) as refused:
            result.get(timeout=60)
        transaction.set_rollback(True)
    with pytest.raises(CeleryTimeoutError) as lost:
        result.get(timeout=60)
    assert (isinstance(refused.value, WaitRefused), isinstance(lost.value, ResultLost)) == (True, True)


@pytest.mark.parametrize("send", [lambda: echo.delay(), lambda: chord([echo.s(1)], total.s())()])  # noqa: PLW0108
def test_a_quota_and_an_outage_raise_a_brokers_error(send):
    def refuse(*args):
        raise db.OperationalError from ReadOnlySqlTransaction()

    policy.synchronize()
    policy.configure("acme", max_backlog=1)
    echo.delay()
    with pytest.raises(OperationalError) as full:
        send()
    with connection.execute_wrapper(refuse), pytest.raises(OperationalError) as down:
        send()
    assert (isinstance(full.value, BacklogFull), isinstance(down.value, db.OperationalError)) == (True, True)


def test_an_expected_error_fails_the_task_and_alarms_nobody(monkeypatch, caplog):
    monkeypatch.setattr(fragile, "throws", (ValueError,))
    broken.add("a")
    result = fragile.apply_async(["a"], link_error=errback.s())
    with caplog.at_level(logging.INFO, "celery.app.trace"):
        drain()
    assert (result.state, repr(result.result), calls) == (
        "FAILURE",
        "ValueError('a')",
        ["errback ValueError"],
    )
    assert runs.get(result.id).state == "completed"
    assert (caplog.text.count("raised expected"), {each.levelname for each in caplog.records}) == (
        1,
        {"INFO"},
    )


def test_a_replaced_task_does_not_wait_for_a_step_that_has_raised_an_expected_error(monkeypatch):
    stored.configure(result_backend="disabled")
    monkeypatch.setattr(fragile, "throws", (ValueError,))
    broken.add("a")
    stored.become.delay("chain", "a", "b")
    drain(now=LATER)
    assert not Run.objects.filter(finished_at=None).exists()


def test_a_queue_is_read_as_a_list_of_redis():
    def number(item):
        return json.loads(base64.b64decode(json.loads(item)["body"]))[0][0]

    for each in range(3):
        echo.delay(each)
    echo.apply_async([9], countdown=60)
    with app.connection_for_read() as broker:
        client = broker.default_channel.client
        for ends, expected in {(0, -1): [2, 1, 0], (0, 1): [2, 1], (-2, 1): [1], (-9, -2): [2, 1]}.items():
            assert list(map(number, client.lrange("celery", *ends))) == expected
        assert (number(client.lindex("celery", -1)), client.ping()) == (0, True)
        assert [client.lindex(*at) for at in [("celery", 3), ("celery", -4), ("mail", -1)]] == [None] * 3


def test_events_are_dropped_and_the_url_needs_no_host(caplog):
    stored.configure(task_send_sent_event=True)
    echo.delay()
    app.connection_for_write().info()
    assert (Run.objects.count(), caplog.text) == (1, "")
