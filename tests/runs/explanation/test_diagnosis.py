"""`explain` names the first reason that applies, with its numbers."""

from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
from django.db import connection, transaction
from django.db.models.functions import Now

from tenantfair import policy, runs
from tenantfair.exceptions import InvalidRun, InvalidTenant, RunNotFound
from tenantfair.models import Partition, Policy, Run
from tenantfair.runs.explanation import diagnosis
from tests.support.factories import claim, policy_in_force, run_in
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db(transaction=True)

PAST = datetime(2020, 1, 1, tzinfo=UTC)
EXPIRED = {"claim_token": uuid4(), "claimed_at": PAST, "tenant_admitted_at": PAST, "wake_at": None}


@pytest.fixture(autouse=True)
def _in_force():
    policy_in_force(max_active=4)


def enqueue(tenant_id="acme", count=1, using="default", **columns):
    """Create due runs, and return the id of the last."""
    new = [Run(tenant_id=tenant_id, task_path="t.t", **{"wake_at": PAST} | columns) for _ in range(count)]
    return Run.objects.using(using).bulk_create(new)[-1].run_id


def running(tenant_id):
    return run_in("claimed", tenant_id=tenant_id, claimed_at=Now())


@pytest.mark.parametrize(
    ("state", "reason", "words"),
    [
        ("claimed", "running", "is running"),
        ("completed", "finished", "has completed"),
        ("failed", "finished", "has failed"),
        ("cancelled", "finished", "was cancelled"),
        ("scheduled", "scheduled", "is scheduled for 2"),
        ("waiting", "waiting", "waits for a signal"),
        ("poisoned", "poisoned", "is poisoned"),
    ],
)
def test_the_state_of_a_run_that_is_not_due_comes_before_any_limit(state, reason, words):
    run = running("acme") if state == "claimed" else run_in(state, tenant_id="acme")
    policy.pause_domain()
    found = runs.explain(str(run.run_id))
    assert (found.reason, found.limited_by) == (reason, None)
    assert words in found.sentence
    of_tenant = runs.explain_tenant("acme")
    assert of_tenant.reason == reason
    assert "this tenant" in of_tenant.sentence.lower()


def test_each_reason_appears_when_those_before_it_are_removed():
    Policy.objects.update(share="starts")  # which bounds the starts of others
    policy.configure("acme", rate="1/h", burst=4)
    enqueue(count=4)
    started = claim(4).leases
    first, run_id = enqueue(), enqueue()
    policy.pause("acme")
    assert str(runs.explain(run_id)).startswith(
        "The tenant is paused. Resume the tenant. Also start a worker"
    )

    policy.resume("acme")
    found = runs.explain(run_id)
    assert (found.reason, found.limited_by, found.running, found.cap) == ("at_cap", "tenant", 4, 4)
    assert found.sentence == (
        "The tenant is at its cap: 4 of 4 running. 1 of the tenant's own runs is ahead of this one."
    )

    policy.put_override("acme", 10)
    found = runs.explain(run_id)
    assert (found.reason, found.next_token_at) == ("rate_limited", started[0].claimed_at + timedelta(hours=1))

    policy.configure("acme", rate=None, burst=None)
    assert runs.explain(run_id).reason == "behind_own_runs"

    runs.cancel(first)
    assert runs.explain(run_id).sentence == 'No worker serves the queue "default".'

    report_worker(busy=4)
    assert (runs.explain(run_id).reason, runs.explain(run_id).threads) == ("workers_full", 4)

    report_worker()
    assert (runs.explain(run_id).reason, runs.explain(run_id).max_other_starts) == ("awaiting_turn", 0)
    assert claim().leases[0].run_id == run_id


@pytest.mark.parametrize(
    ("owner", "pause"),
    [
        ("domain", policy.pause_domain),
        ("parent", lambda: policy.pause("holding")),
        ("queue", lambda: policy.pause_queue("default")),
    ],
)
def test_a_pause_names_its_owner_and_stops_an_admitted_run(owner, pause):
    run_id = enqueue(tenant_admitted_at=PAST)
    policy.configure("acme", parent="holding")
    pause()
    found = runs.explain(run_id)
    assert (found.reason, found.limited_by) == ("paused", owner)
    assert "paused" in found.sentence


def test_a_run_that_was_given_back_keeps_its_slot_and_is_not_held_by_the_cap():
    policy.put_override("acme", 1)
    queued, given_back = enqueue(), enqueue(tenant_admitted_at=PAST)
    assert runs.explain(given_back).reason == "no_worker"
    found = runs.explain(queued)
    assert (found.reason, found.running, found.idle_slots, found.ahead) == ("at_cap", 1, 1, 1)
    assert "1 of them only keeps its slot" in found.sentence


def test_the_caps_of_a_group_and_of_a_queue_count_their_own_runs():
    for name in ("acme", "globex"):
        policy.configure(name, parent="holding")
        running(name)
    run_id = enqueue()
    Policy.objects.update(queue_caps={"default": 1})
    assert 'cap of the queue "default": 1 of 1 running' in runs.explain(run_id).sentence
    policy.put_override("holding", 1)
    found = runs.explain(run_id)
    assert (found.limited_by, found.parent, found.running, found.cap) == ("parent", "holding", 2, 1)


def test_an_expired_lease_is_due_unless_recovery_is_manual():
    run_id = enqueue(**EXPIRED, claim_attempts=5)
    found = runs.explain(run_id)
    assert (found.reason, found.lease_expired, found.will_be_poisoned) == ("no_worker", True, True)
    assert found.due_at == PAST + timedelta(seconds=60)
    Policy.objects.update(lease_recovery="manual")
    for found in (runs.explain(run_id), runs.explain_tenant("acme")):
        assert (found.reason, found.lease_expired) == ("waiting", True)
        assert "reap" in found.advice


def test_runs_ahead_go_by_priority_and_are_counted_to_a_limit():
    early, urgent = enqueue(count=1200), enqueue(priority=1)
    assert runs.explain(urgent).ahead == 0
    assert runs.explain(early).sentence == "1,200 of the tenant's own runs are ahead of this one."
    late = runs.explain(enqueue(count=1000))
    assert (late.ahead, late.ahead_is_exact) == (diagnosis.AHEAD_LIMIT, False)
    assert late.sentence.startswith("At least 2,000 ")


def test_only_runs_that_the_same_workers_take_are_ahead():
    enqueue(count=3)
    run_id = enqueue(queue_name="mail")
    assert runs.explain(run_id).ahead == 3
    report_worker(queues=["default"])
    assert runs.explain(run_id).reason == "no_worker"
    report_worker()
    assert runs.explain(run_id).ahead == 3


def test_the_bound_counts_weights_and_is_given_only_where_it_holds(monkeypatch):
    report_worker()
    policy.configure("globex", weight=3)
    enqueue("globex")
    run_id = enqueue()
    assert runs.explain(run_id).max_other_starts == runs.explain_tenant("acme").max_other_starts == 24

    with monkeypatch.context() as patch:
        patch.setattr(diagnosis, "TENANT_LIMIT", 1)
        assert runs.explain(run_id).max_other_starts is None
    with transaction.atomic():
        report_worker(queues=["default"])
        assert runs.explain(run_id).max_other_starts is None
        transaction.set_rollback(True)
    Policy.objects.update(share="slots")
    assert runs.explain(run_id).max_other_starts == 24
    running("acme")
    assert runs.explain(run_id).max_other_starts is None


def test_the_legacy_engine_has_no_limits_and_no_bound():
    Policy.objects.update(admission_mode="legacy", paused=True)
    report_worker()
    found = runs.explain(enqueue(count=9))
    assert (found.reason, found.ahead, found.max_other_starts) == ("awaiting_turn", None, None)
    assert "FIFO engine" in found.sentence


def test_a_tenant_is_explained_by_its_longest_waiting_run():
    report_worker(queues=["default"])
    oldest = enqueue(queue_name="mail", wake_at=PAST - timedelta(days=1), priority=-1)
    enqueue(count=2)
    running("acme")
    enqueue(None)
    found = runs.explain_tenants(["acme", runs.TENANTLESS, 7])
    assert {name: each.reason for name, each in found.items()} == {
        "acme": "no_worker",
        None: "awaiting_turn",
        "7": "finished",
    }
    assert found["acme"].run_id == oldest
    assert not Partition.objects.filter(pk="7").exists()


def test_a_run_is_explained_in_the_transaction_that_enqueues_a_new_tenants_first_runs():
    report_worker()
    with transaction.atomic():
        first, second = enqueue("new"), enqueue("new")
        assert [runs.explain(each).reason for each in (first, second)] == ["awaiting_turn", "behind_own_runs"]


def test_it_works_in_a_read_only_transaction_beside_held_locks(domain):
    report_worker()
    policy.configure("acme", parent="holding")
    run_id = enqueue()
    holders = [domain.locking_policy(), domain.locking_partition("acme")]
    holders.append(domain.holding("SELECT FROM tenantfair_run FOR UPDATE"))
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")
        cursor.execute("SET LOCAL lock_timeout = '1s'")
        assert runs.explain(run_id).reason == runs.explain_tenant("acme").reason == "awaiting_turn"
    for holder in holders:
        holder.rollback()


@pytest.mark.slow
def test_it_reads_no_more_rows_of_a_longer_queue():
    def rows_read():
        query = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relid = %s::regclass"
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(query, ["tenantfair_run"])
            (before,) = cursor.fetchone()
            assert not runs.explain(last).ahead_is_exact
            runs.explain_tenant("acme")
            cursor.execute(query, ["tenantfair_run"])
            return cursor.fetchone()[0] - before

    last = enqueue(priority=-1)
    enqueue(count=2100)
    fewer = rows_read()
    enqueue(count=2100)
    assert rows_read() <= fewer + 10


def test_times_are_naive_without_time_zones(settings):
    settings.USE_TZ = False
    when = datetime(2200, 1, 2, 3, 4, 5)
    found = runs.explain(enqueue(wake_at=when))
    assert (found.due_at, found.sentence) == (when, "This run is scheduled for 2200-01-02 03:04:05.")


def test_runs_and_tenants_are_found_on_their_own_databases(east):
    here, there = enqueue("acme"), enqueue("emca", using=east)
    report_worker()
    assert [runs.explain(each).reason for each in (here, there)] == ["awaiting_turn", "no_worker"]
    assert runs.explain_tenant("emca").run_id == there
    assert [each.run_id for each in runs.explain_tenants(["acme", "emca"]).values()] == [here, there]
    with pytest.raises(RunNotFound):
        runs.explain(there, using="default")


def test_bad_arguments_are_refused():
    with pytest.raises(InvalidRun):
        runs.explain("acme")
    with pytest.raises(InvalidTenant):
        runs.explain_tenant("")
    with pytest.raises(InvalidTenant):
        runs.explain_tenants("acme")


def test_a_tenant_above_a_lowered_cap_is_not_told_to_raise_it():
    report_worker()
    enqueue(count=5)
    claim(4)
    assert runs.explain_tenant("acme").advice.startswith("Raise")

    policy.put_override("acme", 2)

    assert "pause the tenant" in runs.explain_tenant("acme").advice
