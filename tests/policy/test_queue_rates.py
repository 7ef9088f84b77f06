"""QUEUE_RATES gives each tenant a rate in one queue, and a tenant's own rate there overrides the entry."""

from datetime import timedelta

import pytest
from django.core.management import call_command
from django.db import connection
from django.utils import timezone

from tenantfair import claim, policy, runs
from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError, InvalidCap, InvalidOption
from tenantfair.models import AuditEntry, Partition, Run
from tenantfair.monitoring.wanted import wanted_threads
from tenantfair.signals import cap_changed
from tenantfair.testing import drain
from tests.policy.support import queue, started, unchanged

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def entries(settings, db):
    """Return a function that deploys other entries."""

    def deploy(**rates):
        settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": []}}
        settings.TENANTFAIR = {"QUEUE_RATES": rates}
        policy.synchronize()

    deploy(sync={"rate": "1/h", "burst": 2})
    return deploy


def syncs(*tenants, count=5):
    for tenant in tenants:
        queue(tenant, count, queue_name="sync")


def started_in(**delay):
    leases = claim.claim_due(50, now=timezone.now() + timedelta(**delay), allow_in_transaction=True).leases
    runs.finish([runs.Completed(lease, None) for lease in leases])
    return len(leases)


def test_each_tenant_has_its_own_rate_and_its_other_queues_go_on():
    policy.configure("pro", queue_rates={"sync": {"burst": 4}})
    syncs("free", "pro")

    assert started() == {"free": 2, "pro": 4}
    queue("free", 3)
    assert started() == {"free": 3}


def test_a_tenants_priorities_do_not_multiply_the_reads_of_its_rate():
    def reads(tenant, priorities):
        for priority in priorities:
            queue(tenant, 1, queue_name="sync", priority=priority)
        count = "SELECT coalesce(pg_stat_get_xact_function_calls('tenantfair_queue_tokens'::regproc), 0)"
        with connection.cursor() as cursor:
            cursor.execute("SET LOCAL track_functions = 'pl'")
            (before,) = cursor.execute(count).fetchone()
            assert [started_in(seconds=1), started_in(seconds=1)] == [2, 0]
            return cursor.execute(count).fetchone()[0] - before

    assert 0 < reads("many", range(-100, 101)) <= reads("one", [0] * 201)


def test_tokens_come_at_the_rate_and_waiting_runs_cause_no_claims():
    syncs("acme")
    assert started_in(seconds=1) == 2

    assert policy.inspect("acme").parked
    assert claim.next_claim_in() > 3000
    assert [started_in(minutes=59), started_in(minutes=61), started_in(minutes=62)] == [0, 1, 0]


@pytest.mark.parametrize(
    "edit",
    [
        lambda entries: policy.configure("acme", queue_rates={"sync": "1000/s"}),
        lambda entries: entries(sync={"rate": "1000/s", "burst": 2}),
    ],
)
def test_an_edit_acts_on_queued_runs_at_once(entries, edit):
    syncs("acme")
    assert [started_in(seconds=1), started_in(seconds=2)] == [2, 0]

    edit(entries)

    assert started_in(seconds=3) == 2


def test_the_members_of_a_group_each_have_their_own():
    policy.configure("holding", queue_rates={"sync": {"burst": 1}})
    for member in ("a", "b"):
        policy.configure(member, parent="holding")
    syncs("holding", "a", "b")

    assert started() == {"holding": 1, "a": 2, "b": 2}


def test_an_override_is_inactive_while_its_queue_has_no_entry(entries):
    policy.configure("acme", queue_rates={"sync": "1/d"})
    entries()
    syncs("acme")

    assert started() == {"acme": 5}
    found = policy.inspect("acme")
    assert (found.queue_rates, found.inactive_queue_rates) == ({}, {"sync": {"rate": "1/d"}})
    assert policy.configure("acme", queue_rates={"sync": "1/d"}).queue_rates == {"sync": {"rate": "1/d"}}


def test_it_is_read_back_recorded_and_reset():
    written = policy.configure("acme", queue_rates={"sync": "600 per minute"})

    assert written.queue_rates == {"sync": {"rate": "600/m"}}
    assert policy.inspect("acme").queue_rates == {"sync": {"rate": "600/m", "burst": 2}}
    assert policy.get_default().queue_rates == {"sync": {"rate": "1/h", "burst": 2}}
    assert AuditEntry.objects.get(scope_key="acme").after["queue_rates"]["sync"]["rate"] == "600/m"
    for reset in (None, {}, {"sync": None}):
        policy.configure("acme", queue_rates=written.queue_rates)
        assert policy.configure("acme", queue_rates=reset).queue_rates == {}
        assert Partition.objects.get(pk="acme").queue_rates is None


BAD = ["60/m", ["sync"], {"": "1/s"}, {"sync": 60}, {"sync": "fast"}, {"sync": {"rate": "1/s", "burst": 0}}]


@pytest.mark.parametrize("rates", [*BAD, {"sync": {"cap": 1}}, {"other": "1/s"}])
def test_a_bad_override_changes_nothing(rates):
    with unchanged(), pytest.raises(InvalidOption):
        policy.configure("acme", weight=2, queue_rates=rates)


@pytest.mark.parametrize("rates", [*BAD, {"sync": None}, {"sync": {"burst": 2}}])
def test_a_bad_setting_is_refused(settings, rates):
    settings.TENANTFAIR = {"QUEUE_RATES": rates}
    with pytest.raises(ConfigurationError, match="QUEUE_RATES"):
        get_settings()


def test_explain_names_the_queue_and_the_next_token():
    syncs("acme")
    started()

    why = runs.explain(Run.objects.filter(claim_token=None).latest("id").run_id)

    assert (why.reason, why.limited_by, why.ahead) == ("rate_limited", "queue", 2)
    assert why.next_token_at > timezone.now() + timedelta(minutes=59)
    assert "rate limit in the queue" in why.sentence
    assert policy.inspect("acme").held_by == "rate_limited"


def test_runs_that_wait_for_it_want_no_thread():
    syncs("acme")
    assert wanted_threads(["sync"])["sync"].value == 2
    started_in(seconds=1)
    assert wanted_threads(["sync"])["sync"].value == 0


def test_a_run_of_a_paused_task_spends_no_token():
    syncs("acme", count=2)
    policy.pause_task(task := Run.objects.first().task_path)
    assert started() == {}

    policy.resume_task(task)

    assert len(drain()) == 2


def test_a_drain_at_a_later_time_leaves_no_wait_to_the_next():
    syncs("acme", count=4)
    assert len(drain(now="3h")) == 4
    syncs("acme", count=1)
    assert len(drain()) == 1


def test_the_command_sets_one_queue_and_keeps_the_others(entries, capsys):
    entries(sync="1/h", mail="1/s")
    for flag in ("sync=600/m:5", "mail=:3"):
        call_command("tenantfair_caps", "configure", "acme", f"--queue-rates={flag}")
    call_command("tenantfair_caps", "list")

    printed = capsys.readouterr().out
    assert "mail=:3, sync=600/m:5" in printed
    assert "queue rates:" in printed
    call_command("tenantfair_caps", "configure", "acme", "--queue-rates=sync=")
    assert Partition.objects.get(pk="acme").queue_rates == {"mail": {"burst": 3}}


def test_a_plan_with_its_cap_is_one_call(django_capture_on_commit_callbacks):
    heard = []

    def hear(cap, **_):
        heard.append(cap)

    cap_changed.connect(hear)
    with django_capture_on_commit_callbacks(execute=True):
        plan = policy.configure("acme", cap=1, weight=2)
    cap_changed.disconnect(hear)
    queue("acme", 3)

    assert (plan.cap, plan.version, heard, started()) == (1, 1, [1], {"acme": 1})
    assert policy.configure("acme", cap=None).cap is None
    with unchanged(), pytest.raises(InvalidCap):
        policy.configure("acme", cap=0)


def test_a_start_in_one_queue_leaves_the_bucket_of_another_as_it_is(entries):
    entries(sync="1/h", mail="1/h")
    syncs("acme")
    assert started_in(seconds=1) == 1

    queue("acme", 5, queue_name="mail")

    assert [started_in(seconds=2), started_in(seconds=3), started_in(seconds=4)] == [1, 0, 0]
