"""Removing a tenant: nothing of it stays, running work ends first, and other tenants notice nothing."""

from datetime import timedelta

import pytest
from django.db import transaction

from tenantfair import doctor, policy, runs
from tenantfair.exceptions import InvalidOption, InvalidRun, InvalidTenant
from tenantfair.models import AuditEntry, Partition, PeriodicTask, Run
from tenantfair.runs import RemovalResult
from tenantfair.runs.actions import removal
from tests.support.db.rows import assert_exact, enqueue, sessions
from tests.support.factories import STATES, claim, policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def other():
    policy_in_force()
    with sessions() as connect:
        yield connect()


def tenants():
    return set(Partition.objects.values_list("scope_key", flat=True))


def periodic(tenant):
    return PeriodicTask.objects.create(tenant=tenant, name="n", task="tests.support.tasks.add", every=60)


def test_everything_of_the_tenant_goes_and_nothing_else(other):
    for state in STATES:  # the claimed run's lease has expired
        run_in(state)
    kept = run_in("queued", tenant_id="kept"), periodic("kept")
    periodic("acme")
    policy.put_override("acme", 3)
    counts = {"cancelled": 6, "deleted": 9, "periodic_tasks": 1}

    assert runs.remove_tenant("acme", dry_run=True) == RemovalResult(**counts)
    assert not Partition.objects.get(pk="acme").paused
    assert runs.remove_tenant("acme", timeout=0, actor="ada") == RemovalResult(removed=True, **counts)

    assert (Run.objects.get(), PeriodicTask.objects.get()) == kept
    assert tenants() == {"kept"}
    entry = AuditEntry.objects.get(action="remove_tenant")
    assert (entry.actor, entry.scope_key, entry.before["max_active"]) == ("ada", "acme", 3)
    assert entry.after == {"removed": True, **counts}
    assert_exact(other)


@pytest.mark.parametrize("parent", [None, "group"])
def test_the_next_claim_drops_its_nudges_and_alarms(other, parent):
    policy.configure("acme", parent=parent)
    run_in("scheduled")
    claim(2)
    runs.remove_tenant("acme")
    run_in("queued", tenant_id="kept")

    assert len(claim(2).leases) == 1

    named = "SELECT scope_key FROM tenantfair_nudge UNION SELECT scope_key FROM tenantfair_alarm"
    assert ("acme",) not in other.execute(named).fetchall()
    assert not doctor.examine().findings


def test_running_work_is_left_to_end_and_nothing_new_starts():
    run_in("queued")
    (lease,) = claim().leases
    run_in("queued")
    periodic("acme")

    assert runs.remove_tenant("acme", timeout=timedelta(0)) == RemovalResult(cancelled=1, running=1)

    run_in("queued")
    assert not claim().leases
    assert not PeriodicTask.objects.get().enabled
    accepted = []

    def finish(so_far):
        if so_far.running:
            accepted.extend(runs.finish([runs.Completed(lease, 1)]))

    done = runs.remove_tenant("acme", progress=finish)

    assert done == RemovalResult(removed=True, cancelled=1, deleted=3, periodic_tasks=1)
    assert accepted == [lease.run_id]


def test_a_parent_is_refused_until_its_last_member_is_gone():
    for member in ("a", "b"):
        policy.configure(member, parent="group")
        run_in("queued", tenant_id=member)
    with pytest.raises(InvalidOption, match="has members"):
        runs.remove_tenant("group")

    assert runs.remove_tenant("a").removed
    assert [lease.tenant_id for lease in claim(2).leases] == ["b"]
    runs.cancel_many(tenant_id="b")
    assert runs.remove_tenant("b").removed
    assert runs.remove_tenant("group").removed
    assert tenants() == set()


def test_a_run_that_arrives_at_the_last_moment_keeps_the_tenant(other, monkeypatch):
    run_in("completed")
    periodic("acme")
    leave = removal.leave_group
    monkeypatch.setattr(removal, "leave_group", lambda *a, **k: (enqueue(other, "acme"), leave(*a, **k)))

    assert runs.remove_tenant("acme", timeout=0) == RemovalResult(deleted=1)

    assert Partition.objects.get().paused
    assert PeriodicTask.objects.exists()
    assert_exact(other)


def test_an_enqueue_that_commits_afterwards_makes_a_new_tenant(other):
    run_in("queued")
    other.execute("BEGIN")
    enqueue(other, "acme")
    assert runs.remove_tenant("acme").removed
    other.execute("COMMIT")

    assert len(claim(2).leases) == 1
    assert_exact(other)


def test_a_foreign_key_of_the_project_keeps_its_run_and_the_tenant(other):
    held, _ = run_in("completed"), run_in("queued")
    other.execute("CREATE TABLE receipt (run bigint REFERENCES tenantfair_run DEFERRABLE INITIALLY DEFERRED)")
    try:
        other.execute("INSERT INTO receipt VALUES (%s)", [held.pk])
        assert runs.remove_tenant("acme") == RemovalResult(cancelled=1, deleted=1, protected=1)
    finally:
        other.execute("DROP TABLE receipt")
    assert AuditEntry.objects.get(action="remove_tenant").after["deleted"] == 1
    assert runs.remove_tenant("acme") == RemovalResult(removed=True, deleted=1)


def test_a_step_does_bounded_work_and_waits_for_no_lock(other):
    enqueue(other, "acme", 3)
    with other.transaction():
        other.execute("SELECT FROM tenantfair_partition FOR UPDATE")
        assert removal.removal_step("acme") == RemovalResult()

    assert removal.removal_step("acme", limit=2) == RemovalResult(cancelled=2, deleted=2)
    assert removal.removal_step("acme", limit=2) == RemovalResult(removed=True, cancelled=1, deleted=1)


def test_it_works_inside_a_transaction_and_with_the_legacy_engine(other, settings):
    settings.TENANTFAIR = {"ENGINE": "fifo", "TENANT_MODE": "none"}
    policy_in_force(admission_mode="legacy")
    run_in("queued")
    with transaction.atomic():
        run_in("queued")
        assert runs.remove_tenant("acme") == RemovalResult(removed=True, cancelled=2, deleted=2)
    assert tenants() == set()


def test_an_unknown_tenant_is_removed_already():
    assert runs.remove_tenant("nobody") == RemovalResult(removed=True)
    assert not AuditEntry.objects.filter(scope_key="nobody")


@pytest.mark.parametrize(
    "wrong", [{"tenant_id": None}, {"timeout": -1}, {"timeout": "soon"}, {"timeout": float("nan")}]
)
def test_bad_arguments_are_refused(wrong):
    with pytest.raises((InvalidRun, InvalidTenant)):
        runs.remove_tenant(**{"tenant_id": "acme", **wrong})


def test_a_negative_timeout_is_reported_in_seconds():
    with pytest.raises(InvalidRun, match=r"from 0 seconds to .*, not -5\.0$"):
        runs.remove_tenant("acme", timeout=timedelta(seconds=-5))
