"""Celery's control commands are answered from the database, or refused with advice."""

import asyncio
import secrets
import tracemalloc
from datetime import timedelta

import pytest
from django.db import OperationalError, connection, connections, transaction
from django.utils import timezone

from tenantfair import claim, policy, runs
from tenantfair.contrib.celery import inspection
from tenantfair.contrib.celery.exceptions import NotSupported
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.contrib.celery.project import app, mail, note
from tests.support.db.many_databases import down
from tests.support.monitoring.worker_rows import report_worker
from tests.support.tasks import add

pytestmark = pytest.mark.django_db

PONG = {"ok": "pong"}
# A test would not end if a command waited for its timeout.
FOREVER = 10**6


@pytest.fixture
def inspect():
    """Two machines: `a` with a process for mail, and `b` with two processes for all queues."""
    report_worker(host="a", queues=["mail"])
    report_worker(host="b", pid=7, worker_id="b7")
    report_worker(host="b", pid=8)
    report_worker(host="dead", seen_at=timezone.now() - timedelta(minutes=5))
    return app.control.inspect(timeout=FOREVER)


def ids(answers):
    return {node: [each.get("request", each)["id"] for each in found] for node, found in answers.items()}


def test_nobody_answers_without_a_worker():
    assert app.control.ping(timeout=FOREVER) == []
    assert app.control.inspect(timeout=FOREVER).active() is None


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_each_live_machine_that_is_addressed_answers_a_ping(inspect, monkeypatch, serializer):
    monkeypatch.setattr(app.control.mailbox, "serializer", serializer)
    monkeypatch.setattr(app.control.mailbox, "accept", [serializer])

    assert app.control.ping(limit=1) == [{"celery@a": PONG}]
    assert inspect.ping() == {"celery@a": PONG, "celery@b": PONG}
    assert app.control.ping(["celery@b", "celery@dead"], timeout=FOREVER) == [{"celery@b": PONG}]
    assert app.control.inspect(pattern="*@b", matcher="glob").ping() == {"celery@b": PONG}


def test_a_named_node_on_a_live_host_answers_by_that_name(inspect):
    report_worker(host="c.example.com")
    names = ["drive@a", "drive@c", "drive@c.example.com"]
    assert app.control.inspect([*names, "drive@dead"]).ping() == dict.fromkeys(names, PONG)
    assert list(app.control.inspect(["drive@a", "celery@a", None]).active()) == ["celery@a"]


def test_each_unfinished_task_is_listed_once_in_celerys_terms(inspect):
    running = note.delay(1, word="x")
    policy.synchronize()
    claim.claim_due(1, allow_in_transaction=True)
    Run.objects.update(claimed_by="b7")
    due, letter, later, revoked = note.delay(), mail.delay(), note.apply_async(countdown=600), note.delay()
    revoked.revoke()
    runs.enqueue(add, args=[1], tenant_id="acme")

    assert ids(inspect.active()) == {"celery@a": [], "celery@b": [running.id]}
    assert ids(inspect.reserved()) == {"celery@a": [letter.id], "celery@b": [due.id]}
    assert ids(inspect.scheduled()) == {"celery@a": [], "celery@b": [later.id]}
    found = inspect.query_task(running.id, due.id, later.id, revoked.id, "unknown")["celery@b"]
    kinds = {task_id: kind for task_id, (kind, _) in found.items()}
    assert kinds == {running.id: "active", due.id: "reserved", later.id: "scheduled"}
    expected = {"name": "shop.note", "args": [1], "kwargs": {"word": "x"}, "worker_pid": 7}
    assert expected.items() <= inspect.active()["celery@b"][0].items()
    assert inspect.active(safe=True)["celery@b"][0]["args"] == "(1,)"


def test_lists_and_counts_are_bounded(inspect, monkeypatch):
    monkeypatch.setattr(inspection, "MOST_LISTED", 2)
    monkeypatch.setattr(inspection, "MOST_COUNTED", 3)
    sent = [note.delay().id for _ in range(4)]

    assert ids(inspect.reserved())["celery@b"] == sent[:2]
    assert inspection.queue_length("celery") == 3


def test_all_scheduled_tasks_are_listed(inspect, monkeypatch):
    monkeypatch.setattr(inspection, "MOST_LISTED", 2)
    sent = [note.apply_async(countdown=600).id for _ in range(4)]

    assert ids(inspect.scheduled())["celery@b"] == sent


@pytest.mark.parametrize(("question", "countdown"), [("scheduled", 600), ("reserved", None)])
def test_a_list_does_not_hold_all_large_arguments(inspect, question, countdown):
    size, count = 2**19, 24
    for number in range(count):
        note.apply_async([number, secrets.token_hex(size // 2)], countdown=countdown)

    tracemalloc.start()
    try:
        found = getattr(inspect, question)()["celery@b"]
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert [each.get("request", each)["args"][0] for each in found] == list(range(count))
    assert peak < size * count / 2


def test_a_machine_is_described(inspect):
    pool = inspect.stats()["celery@b"]["pool"]
    queues = {node: [each["name"] for each in found] for node, found in inspect.active_queues().items()}

    assert (pool["max-concurrency"], pool["processes"]) == (8, [7, 8])
    assert queues["celery@a"] == ["mail"]
    assert {"celery", "mail"} <= set(queues["celery@b"])
    assert "shop.note" in inspect.registered()["celery@a"]
    assert "shop.again [max_retries=2]" in inspect.registered("max_retries")["celery@a"]


def test_a_queues_length_is_the_number_of_its_due_runs():
    note.delay(), note.delay(), note.apply_async(countdown=600), mail.delay()

    with app.connection_for_read() as broker:
        channel = broker.default_channel
        assert channel.client.llen("celery") == 2
        assert channel.queue_declare("celery", passive=True).message_count == 2
        assert channel.queue_declare("mail", durable=True).message_count == 1
        assert app.amqp.queues["celery"](channel).queue_declare(passive=True).message_count == 2
        with pytest.raises(AttributeError, match="is not Redis"):
            channel.client.delete("celery")


def test_databases_are_joined_and_one_that_is_down_is_left_out(east, settings, celery_project):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "CELERY": celery_project}
    report_worker(host="a").save(using=east)
    here = note.delay()
    with tenant("eve"):
        there = note.delay()
    inspect = app.control.inspect()

    assert inspect.stats()["celery@a"]["pool"]["max-concurrency"] == 4
    assert ids(inspect.reserved()) == {"celery@a": [here.id, there.id]}
    with down(east):
        assert ids(inspect.reserved()) == {"celery@a": [here.id]}


@pytest.mark.django_db(transaction=True)
def test_a_coroutine_can_ping(inspect):
    async def ping():
        return inspect.ping()

    assert len(asyncio.run(ping())) == 2


@pytest.mark.parametrize(
    ("call", "advice"),
    [
        (app.control.purge, "tenantfair_cancel --queue"),
        (app.control.shutdown, "SIGTERM"),
        (lambda: app.control.rate_limit("shop.note", "1/s"), "tenantfair_caps"),
        (lambda: app.control.cancel_consumer("mail"), "pause_queue"),
        (lambda: app.control.revoke_by_stamped_headers({"a": "b"}), "by id"),
        (lambda: app.control.inspect().conf(), r"inspect\(\) answers active"),
        (lambda: app.control.broadcast("our_own"), "no control command 'our_own'"),
        (lambda: app.events.Receiver(app.connection_for_read()).capture(limit=1), "Flower"),
    ],
)
def test_what_is_not_supported_says_what_to_use(call, advice):
    note.delay()

    with pytest.raises(NotSupported, match=advice):
        call()

    assert Run.objects.get().finished_at is None


def end_session():
    with connections.create_connection("default").temporary_connection() as cursor:
        cursor.execute("SELECT pg_terminate_backend(%s, 60000)", [connection.connection.info.backend_pid])


@pytest.mark.django_db(transaction=True)
def test_a_long_lived_sender_loses_no_task_to_a_closed_connection():
    note.delay()
    end_session()

    note.delay()

    assert Run.objects.count() == 2


@pytest.mark.django_db(transaction=True)
def test_a_task_of_a_lost_transaction_is_not_sent():
    def send():
        with transaction.atomic():
            end_session()
            note.delay()

    with pytest.raises(OperationalError):
        send()

    assert not Run.objects.exists()


def test_the_limit_of_a_tasks_queue_takes_the_place_of_rate_limit(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_LIMITS": {"llm": {"rate": "1/h", "burst": 2}}}
    for name in "aaab":
        with tenant(name):
            note.apply_async(queue="llm")

    assert [outcome.lease.tenant_id for outcome in drain()] == ["a", "b"]
