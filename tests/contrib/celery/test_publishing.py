"""Sending a Celery task creates a run."""

import asyncio
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from uuid import UUID, uuid4

import pytest
from django.db import transaction
from kombu import Exchange, Queue
from kombu.common import Broadcast

from tenantfair import policy, runs
from tenantfair.compat import BaseTaskBackend
from tenantfair.contrib.celery.exceptions import NotSupported
from tenantfair.exceptions import BacklogFull, InvalidPayload, InvalidTenant
from tenantfair.models import Run
from tenantfair.tenants import run_tenant, tenant
from tenantfair.testing import drain
from tests.contrib.celery.project import app, calls, fan_out, mail, note, request

pytestmark = pytest.mark.django_db

TENANT_OF = "tests.contrib.celery.project.tenant_of"


class OtherBackend(BaseTaskBackend):
    def enqueue(self, task, args, kwargs):
        raise AssertionError("Celery's tasks do not come here")


def test_delay_creates_a_run_with_the_tasks_id_and_the_current_tenant():
    with tenant("acme"):
        result = note.delay(1, two=2)
    run = runs.get(result.id)
    assert (run.task_path, run.tenant_id, run.queue_name) == ("celery:shop.note", "acme", "celery")
    drain()
    assert calls == [("acme", (1,), {"two": 2})]
    assert runs.get(result.id).state == "completed"


def test_a_project_needs_no_entry_in_tasks(settings):
    settings.TASKS = {"default": {"BACKEND": "tests.contrib.celery.test_publishing.OtherBackend"}}
    with tenant("acme"):
        mail.delay()
    drain()
    assert calls == ["mail"]


def test_a_rollback_takes_the_task_back():
    with transaction.atomic():
        note.delay()
        transaction.set_rollback(True)
    assert not Run.objects.exists()


def test_delay_on_commit_sends_after_the_commit(django_capture_on_commit_callbacks):
    with django_capture_on_commit_callbacks(execute=True):
        note.delay_on_commit("late")
        assert not Run.objects.exists()
    drain()
    assert calls == [(None, ("late",), {})]


def test_the_tenant_function_is_asked_only_without_a_current_tenant(celery_project):
    celery_project["TENANT"] = TENANT_OF
    asked, nameless = note.delay(customer=7), note.delay()
    with tenant("acme"):
        current = note.delay(customer=7)
    assert [runs.get(each.id).tenant_id for each in (asked, nameless, current)] == ["7", None, "acme"]


def test_a_bad_answer_of_the_tenant_function_is_refused(celery_project):
    celery_project["TENANT"] = TENANT_OF
    with pytest.raises(InvalidTenant):
        note.delay(customer=[7])
    assert not Run.objects.exists()


@pytest.mark.parametrize(("function", "childs"), [(TENANT_OF, "other"), (None, "acme")])
def test_the_function_decides_before_the_senders_tenant(celery_project, function, childs):
    celery_project["TENANT"] = function
    tenant("acme")(fan_out.delay)()
    drain()
    assert [call[0] for call in calls] == [childs]


def test_only_a_block_decides_before_the_function(celery_project):
    celery_project["TENANT"] = TENANT_OF
    with tenant("acme"):
        note.delay(customer="globex")
        with run_tenant("initech"):  # as around the receivers of another tenant's run
            note.delay(customer="globex")
            note.delay()
    assert [run.tenant_id for run in Run.objects.order_by("pk")] == ["acme", "globex", "initech"]


def test_the_arguments_keep_the_types_of_the_apps_serializer():
    values = (uuid4(), datetime(2030, 1, 2, tzinfo=UTC), Decimal("1.10"), b"\xff", "nul\0", "\ud800")
    note.apply_async(values, headers={"since": values[1]})
    note.apply_async(values[:3], compression="zlib")
    drain()
    assert [call[1] for call in calls] == [values, values[:3]]


def test_the_request_is_as_under_celerys_worker():
    request.apply_async(task_id="export-7", headers={"locale": "de"}, priority=3, queue="slow")
    drain()
    (seen,) = calls
    assert (seen.id, seen.root_id, seen.retries, seen.called_directly) == ("export-7", "export-7", 0, False)
    assert seen.headers == {"locale": "de"}
    assert seen.delivery_info == {"exchange": "", "routing_key": "slow", "priority": 3, "redelivered": False}


def test_routes_and_exchanges_choose_the_queue():
    feeds = Queue("feeds", Exchange("news", "topic"), routing_key="feed.#")
    sent = [mail.delay(), note.apply_async(queue=feeds, routing_key="feed.import")]
    assert [runs.get(each.id).queue_name for each in sent] == ["mail", "feeds"]


@pytest.mark.parametrize(
    "options",
    [{"queue": Broadcast("all")}, {"queue": Queue("a", Exchange("b", "topic"), "c.#"), "routing_key": "d"}],
    ids=["broadcast", "no queue"],
)
def test_a_message_for_other_than_one_queue_is_refused(options):
    with pytest.raises(NotSupported):
        note.apply_async(**options)
    assert not Run.objects.exists()


def test_a_countdown_delays_the_run():
    note.apply_async(countdown=60)
    assert drain() == []
    assert len(drain(now=timedelta(seconds=61))) == 1


@pytest.mark.parametrize(("first", "order"), [(None, [255, 5, 0]), ("lowest", [0, 5, 255])])
def test_priorities_order_a_tenants_tasks_as_the_former_broker_did(celery_project, first, order):
    celery_project["FIRST_PRIORITY"] = first
    with tenant("acme"):
        for priority in (5, 0, 255):
            note.apply_async((priority,), priority=priority)
    drain()
    assert [call[1][0] for call in calls] == order


def test_send_task_needs_no_task_in_the_sending_process():
    run = runs.get(app.send_task("elsewhere.report").id)
    assert (run.task_path, run.state) == ("celery:elsewhere.report", "queued")


def test_the_quota_and_the_payload_limit_refuse_at_the_call():
    policy.synchronize()
    policy.configure("acme", max_backlog=1)
    with tenant("acme"):
        with pytest.raises(InvalidPayload):
            note.delay("x" * 2**24)
        note.delay()
        with pytest.raises(BacklogFull):
            note.delay()


def test_an_id_that_is_used_again_names_the_newer_run():
    task_id = str(uuid4())
    note.apply_async((1,), task_id=task_id)
    drain()
    note.apply_async((2,), task_id=task_id)
    assert runs.get(task_id).state == "queued"
    drain()
    assert [call[1] for call in calls] == [(1,), (2,)]
    assert Run.objects.count() == 2


def test_two_unfinished_tasks_with_one_id_both_run():
    note.apply_async((1,), task_id="same")
    note.apply_async((2,), task_id="same")
    drain()
    assert [call[1] for call in calls] == [(1,), (2,)]


def test_a_repeated_attempt_does_not_send_a_step_twice():
    parent = fan_out.delay(task_id="step")
    drain()
    # As if the worker had died before it stored the outcome.
    Run.objects.filter(run_id=UUID(parent.id)).update(
        status="running", finished_at=None, wake_at=datetime.now(UTC)
    )
    assert len(drain()) == 1
    assert len(calls) == 1


@pytest.mark.django_db(transaction=True)
def test_a_coroutine_may_call_delay():
    async def view():
        with tenant("acme"):
            return note.delay()

    assert runs.get(asyncio.run(view()).id).tenant_id == "acme"


def by_option(name, args, kwargs, options):
    return options["MessageGroupId"]


def by_both(name, args, kwargs, *, headers, options):
    return f"{headers['shop']}-{options['queue']}"


def wrapped(*args, **kwargs):
    return f"{len(args)}-{len(kwargs)}"


@pytest.mark.parametrize(
    ("name", "expected"), [("by_option", "a"), ("by_both", "b-mail"), ("wrapped", "3-0")]
)
def test_the_tenant_function_gets_the_options_and_headers_that_it_names(celery_project, name, expected):
    celery_project["TENANT"] = f"{__name__}.{name}"
    mail.apply_async(MessageGroupId="a", headers={"shop": "b"})
    assert Run.objects.get().tenant_id == expected
