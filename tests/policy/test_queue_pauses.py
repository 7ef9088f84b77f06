"""A tenant can be paused in one queue. Its other queues and all other tenants go on."""

from collections import Counter
from datetime import timedelta

import pytest
from django.db import IntegrityError
from django.utils import timezone

from tenantfair import claim, policy, runs
from tenantfair.exceptions import InvalidOption, StaleVersion
from tenantfair.models import AuditEntry, Partition, Run
from tenantfair.monitoring.wanted import wanted_threads
from tenantfair.testing import drain
from tests.policy.support import PAST, claimed, make_run, queue, started, unchanged

pytestmark = pytest.mark.django_db

END = timezone.now() + timedelta(days=30)
LATER = END + timedelta(days=1)
TICK = timedelta(microseconds=1)


@pytest.fixture(autouse=True)
def any_queue(settings, db):
    settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": []}}
    policy.synchronize()


def started_at(now=None):
    leases = claim.claim_due(50, now=now, allow_in_transaction=True).leases
    runs.finish([runs.Completed(lease, None) for lease in leases])
    return Counter((lease.tenant_id, lease.queue_name) for lease in leases)


@pytest.mark.parametrize("tenant", ["acme", None])
def test_only_the_tenants_runs_in_that_queue_wait(tenant):
    for each in (tenant, "other"):
        queue(each, 2, queue_name="sync")
        queue(each, 1, queue_name="mail")

    options = policy.pause(tenant, queue="sync")

    assert (options.paused, options.queue_pauses) == (False, {"sync": None})
    assert started_at() == {(tenant, "mail"): 1, ("other", "mail"): 1, ("other", "sync"): 2}
    assert policy.resume(tenant, queue="sync").queue_pauses == {}
    assert started_at() == {(tenant, "sync"): 2}


def test_runs_that_have_a_slot_wait_too():
    make_run("acme", queue_name="sync", wake_at=PAST, tenant_admitted_at=PAST)
    make_run("acme", queue_name="sync", **claimed())
    queue("acme", queue_name="mail")
    policy.pause("acme", queue="sync", until=END)

    assert started_at() == {("acme", "mail"): 1}
    assert started_at(END) == {("acme", "sync"): 2}


def test_its_runs_cause_no_claims_and_start_on_time_without_a_timer():
    queue("acme", 2, queue_name="sync")
    policy.pause("acme", queue="sync", until=END)
    assert started() == {}

    found = policy.inspect("acme")
    assert (found.parked, found.held_by, found.held_until) == (True, "paused", END)
    assert claim.next_claim_in() > 3000
    assert wanted_threads(["sync"])["sync"].value == 0
    assert [started_at(END - TICK), started_at(END)] == [{}, {("acme", "sync"): 2}]


def test_a_queue_with_a_shared_limit_serves_the_others(settings):
    policy.limit_queue("sync", cap=3)
    queue("acme", 5, queue_name="sync")
    queue("other", 5, queue_name="sync")
    policy.pause("acme", queue="sync")

    assert started() == {"other": 3}


@pytest.mark.parametrize(
    ("first", "second", "kept"),
    [(END, LATER, LATER), (LATER, END, LATER), (None, END, None), (END, None, None)],
)
def test_no_pause_shortens_another(first, second, kept):
    policy.pause("acme", queue="sync", until=first)

    assert policy.pause("acme", queue="sync", until=second).queue_pauses == {"sync": kept}


def test_each_pause_has_its_own_resume():
    policy.pause("acme")
    for name in ("sync", "mail"):
        policy.pause("acme", queue=name)

    options = policy.resume("acme", queue="sync")
    assert (options.paused, options.queue_pauses) == (True, {"mail": None})
    options = policy.resume("acme")
    assert (options.paused, options.queue_pauses) == (False, {"mail": None})


def test_a_pause_that_has_ended_is_not_shown():
    policy.pause("acme", queue="sync")
    Partition.objects.update(queue_pauses={"sync": {"until": PAST.isoformat()}})

    assert policy.inspect("acme").queue_pauses == policy.configure("acme").queue_pauses == {}


def test_a_member_is_paused_alone_and_a_parent_is_refused():
    for member in ("a", "b"):
        policy.configure(member, parent="holding")
        queue(member, queue_name="sync")

    with unchanged(), pytest.raises(InvalidOption, match="pause each of its members"):
        policy.pause("holding", queue="sync")
    policy.pause("a", queue="sync")

    assert started() == {"b": 1}
    policy.resume("a", queue="sync")
    assert started() == {"a": 1}


def test_a_tenant_that_has_become_a_parent_can_be_resumed():
    policy.pause("holding", queue="sync")
    policy.configure("a", parent="holding")

    assert policy.resume("holding", queue="sync").queue_pauses == {}


@pytest.mark.parametrize("write", [policy.pause, policy.resume])
@pytest.mark.parametrize("name", ["", "a\0", 3, ["sync"]])
def test_a_bad_name_changes_nothing(write, name):
    with unchanged(), pytest.raises(InvalidOption) as raised:
        write("acme", queue=name)
    assert raised.value.option == "queue"


def test_it_is_compare_and_set_and_is_in_the_history():
    version = policy.pause("acme", queue="sync").version
    with unchanged(), pytest.raises(StaleVersion):
        policy.resume("acme", queue="sync", expected_version=version + 1)
    policy.resume("acme", queue="sync", expected_version=version)

    entries = AuditEntry.objects.filter(scope_key="acme").order_by("pk").values_list("after", flat=True)
    assert list(entries) == [{"queue_pauses": {"sync": {"until": "infinity"}}}, {"queue_pauses": None}]


@pytest.mark.parametrize(
    "stored",
    [
        [],
        {"sync": "infinity"},
        {"sync": {}},
        {"sync": {"until": "tomorrow"}},
        {"sync": {"until": "2030-02-30T00:00:00+00:00"}},
        {"sync": {"until": "2030-01-01T00:00:00"}},
        {"sync": {"until": "infinity", "held_for": "long"}},
    ],
)
def test_the_database_refuses_what_a_claim_could_not_read(stored):
    policy.pause("acme", queue="sync")
    with pytest.raises(IntegrityError, match="a pause in a queue"):
        Partition.objects.update(queue_pauses=stored)


def test_explain_tells_it_from_a_pause_of_the_whole_queue():
    queue("acme", queue_name="sync")
    run_id = Run.objects.get().run_id
    policy.pause("acme", queue="sync", until=END)

    for why in (runs.explain(run_id), runs.explain_tenant("acme"), runs.explain_tenants(["acme"])["acme"]):
        assert (why.reason, why.limited_by, why.resumes_at) == ("paused", "tenant_queue", END)
        assert why.sentence.startswith('The tenant is paused in the queue "sync". It resumes at ')
        assert why.advice_for_reason == "Resume the tenant in that queue."
    assert policy.inspect("acme").held_queues == ()

    policy.pause_queue("sync")
    why = runs.explain(run_id)
    assert (why.limited_by, why.resumes_at) == ("queue", None)


def test_drain_ends_a_pause_whose_end_it_has_reached():
    policy.pause("acme", queue="sync", until="15m")
    policy.pause("acme", queue="mail", until="2h")
    queue("acme", queue_name="sync", args=[1])

    assert [len(drain()), len(drain(now="14m")), len(drain(now="16m"))] == [0, 0, 1]
    assert list(policy.inspect("acme").queue_pauses) == ["mail"]
