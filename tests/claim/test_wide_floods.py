"""Work for many tenants in one queue costs the claims of other queues nothing, and loses no wake-up."""

import random
from contextlib import nullcontext
from datetime import timedelta

import pytest
from celery import group
from django.db import connection, transaction
from django.utils import timezone

from tenantfair import claim, policy, runs
from tenantfair.models import Run
from tenantfair.runs import NewRun
from tenantfair.tenants import tenant
from tests.contrib.celery.conftest import celery_project  # noqa: F401 - a fixture
from tests.contrib.celery.project import note
from tests.spec.wakeups import LOST
from tests.support.factories import run_in
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

TENANTS = ["a", "b", "c"]


@pytest.fixture(autouse=True)
def _any_queue(settings):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}}
    policy.synchronize()


def select(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return [value for (value,) in cursor.fetchall()]


def claimed(*queues, **options):
    assert select(LOST) == []
    return claim.claim_due(32, queues=queues or None, **options)


def flood(queues=("slow",), tenants=TENANTS, **options):
    return runs.enqueue_many(
        NewRun(task=echo, tenant_id=each, queue_name=queue, **options) for each in tenants for queue in queues
    )


def of_members():
    for each in TENANTS:
        policy.configure(each, parent="holding")
    claimed()
    flood()
    assert set(select("SELECT queue_name FROM tenantfair_roster")) == {"slow"}


def by_celery():
    for each in TENANTS:
        with tenant(each):
            group(note.s().set(queue="slow") for _ in range(1)).delay()


def by_retry():
    for each in TENANTS:
        run_in("failed", tenant_id=each, queue_name="slow")
    runs.retry_many(tenant_id=runs.ALL_TENANTS, state="failed")


def after_a_pause(pause, resume, what):
    pause(what)
    flood()
    claimed(), claimed()
    resume(what)


WAYS = {
    "enqueue_many": flood,
    "one by one": lambda: [flood(tenants=[each]) for each in TENANTS],
    "two queues": lambda: flood(["slow", "exports"]),
    "beside scheduled runs": lambda: (flood(run_after="1d"), flood()),
    "unique keys": lambda: flood(unique_key="report"),
    "serial keys": lambda: flood(serial_key="report"),
    "batches": lambda: [
        runs.enqueue_batch([NewRun(task=echo, queue_name="slow")], tenant_id=each) for each in TENANTS
    ],
    "members": of_members,
    "Celery's group": by_celery,
    "retry_many": by_retry,
    "woken early": lambda: [runs.interrupt(each) for each in flood(run_after="1d")],
    "a queue's pause": lambda: after_a_pause(policy.pause_queue, policy.resume_queue, "slow"),
    "a task's pause": lambda: after_a_pause(policy.pause_task, policy.resume_task, echo),
}


@pytest.mark.parametrize("way", WAYS)
def test_another_queues_claim_visits_none_of_the_tenants(way):
    WAYS[way]()
    assert claimed("mail").call.inspections == 0
    assert sorted(lease.tenant_id for lease in claimed("slow").leases) == TENANTS


@pytest.mark.parametrize("parent", [None, "holding"])
@pytest.mark.parametrize(
    "queues",
    [
        ["slow", "mail"],
        [f"q{n}" for n in range(20)],
        ['"a, {b}\\', "NULL"],
        ["q" * 255, "mail"],
    ],
    ids=["two", "many", "odd", "long"],
)
@pytest.mark.parametrize("has_keys", [False, True])
def test_a_transaction_wakes_each_of_its_queues(queues, parent, has_keys):
    policy.configure("a", parent=parent)
    claimed()
    with transaction.atomic():
        for number, queue in enumerate(queues):
            flood([queue], ["a"], serial_key=number if has_keys else None)
    assert [len(claimed(queue).leases) for queue in (queues[-1], queues[0])] == [1, 1]


@pytest.mark.parametrize("parent", [None, "holding"])
def test_the_longest_name_that_raw_sql_can_limit_is_woken(parent):
    policy.configure("acme", parent=parent)
    claimed()
    run_in("queued", queue_name=(queue := random.Random(0).randbytes(1300).hex()))
    assert len(claimed(queue).leases) == 1


def test_a_finish_beside_an_enqueue_wakes_every_queue():
    policy.put_override("a", 1)
    flood(["slow", "mail"], ["a"])
    (lease,) = claimed("slow").leases
    assert not claimed().leases
    with transaction.atomic():
        runs.finish([runs.Completed(lease, None)])
        flood(["slow"], ["a"])
    assert len(claimed("mail").leases) == 1


def test_the_finish_of_a_batchs_member_wakes_every_queue():
    policy.put_override("a", 1)
    runs.enqueue_batch([NewRun(task=echo, queue_name=each) for each in ("slow", "mail")], tenant_id="a")
    (lease,) = claimed("slow").leases
    assert not claimed().leases
    runs.finish([runs.Completed(lease, None)])
    assert len(claimed("mail").leases) == 1


def test_a_future_run_beside_a_due_one_wakes_its_own_queue():
    with transaction.atomic():
        flood(["slow"])
        flood(["mail"], run_after="1h")
    assert len(claimed("mail", now=timezone.now() + timedelta(hours=2)).leases) == 3


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_a_run_whose_queue_is_changed_wakes_the_new_one(block):
    with block():
        flood()
        Run.objects.update(queue_name="mail")
    assert len(claimed("mail").leases) == 3


def test_a_key_wakes_the_queue_of_its_next_run():
    first, _ = flood(["slow", "mail"], ["a"], serial_key="one")
    runs.cancel(first)
    assert len(claimed("mail").leases) == 1


def test_a_retry_wakes_each_of_its_queues():
    for queue in ("slow", "mail"):
        run_in("failed", queue_name=queue)
    runs.retry_many(tenant_id=runs.ALL_TENANTS, state="failed")
    assert len(claimed("mail").leases) == 1


def test_nudges_do_not_pile_up_in_a_queue_that_nobody_claims():
    for _ in range(64):
        flood(tenants=["a"])
    claimed("mail")
    assert select("SELECT queue_name FROM tenantfair_nudge") == ["slow"]


def test_a_members_places_do_not_pile_up():
    policy.configure("a", parent="holding")
    for _ in range(30):
        flood(tenants=["a"])
        claimed("mail")
    assert len(select("SELECT scope_key FROM tenantfair_roster")) < 12


def test_the_nudges_of_a_queues_resumes_do_not_pile_up():
    policy.pause("a")
    flood(tenants=["a"])
    claimed()
    for _ in range(3):
        policy.pause_queue("idle")
        policy.resume_queue("idle")
    claimed("mail")
    assert select("SELECT queue_name FROM tenantfair_nudge") == ["idle"]
