"""Marks isolate a tenant's runs for a time, and then the task's alone; `explain` says so."""

from datetime import timedelta

import pytest
from django.db.models.functions import Now

from tenantfair import policy, runs
from tenantfair.backend import task_options
from tenantfair.compat import InvalidTask
from tenantfair.db import Database
from tenantfair.models import Partition, Run
from tenantfair.runs.attempts import isolating
from tests.support.factories import claim, claimed_lease, policy_in_force, run_in
from tests.worker.worker_tasks import apart

pytestmark = pytest.mark.django_db

DATABASE = Database("default")


@pytest.fixture(autouse=True)
def _in_force(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "ISOLATION_PERIOD": 600, "LEASE_SECONDS": 60}
    policy_in_force(max_active=100)


def harm(how, task_path="t.bad", tenant_id="acme"):
    """Mark the tenant as a worker does, after the run has ended."""
    lease = claimed_lease(tenant_id=tenant_id, task_path=task_path, claimed_at=Now())
    policy.inspect(tenant_id)  # creates the tenant's row, as the commit would
    isolating.mark_tenant(lease, how, DATABASE)
    runs.cancel(lease.run_id)


def next_lease(task_path, tenant_id="acme", later=0):
    """Claim a new run, and return its lease as if that had happened `later` seconds from now."""
    run_in("queued", tenant_id=tenant_id, task_path=task_path)
    (lease,) = claim().leases
    return lease._replace(claimed_at=lease.claimed_at + timedelta(seconds=later))


def reason(*args, **kwargs):
    mark = isolating.mark_of(next_lease(*args, **kwargs))
    return mark and mark.harm


def test_a_mark_isolates_the_whole_tenant_for_the_period_and_its_task_beyond():
    harm("crashed")

    assert (reason("t.good", later=590), reason("t.good", later=610)) == ("crashed", None)
    assert reason("t.bad", later=10**6) == "crashed"
    assert reason("t.bad", "other") is None


def test_a_suspicion_lasts_two_leases_and_does_not_shorten_a_proven_harm():
    harm("suspected", "t.bad", "other")
    harm("blocked")
    harm("suspected")

    assert (reason("t.good", "other", later=110), reason("t.good", "other", later=130)) == ("suspected", None)
    assert reason("t.good", later=590) == "blocked"


def test_a_tenantless_run_is_isolated_only_for_its_own_task():
    harm("crashed", tenant_id=None)

    assert (reason("t.bad", None), reason("t.good", None)) == ("crashed", None)


def test_the_fifo_engine_returns_marks_too(settings):
    harm("crashed", tenant_id=None)
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    policy_in_force(admission_mode="legacy")

    assert reason("t.bad", None) == "crashed"


def test_only_a_normal_end_of_the_task_after_the_period_clears_its_mark():
    harm("crashed")
    early, other, late = next_lease("t.bad"), next_lease("t.good"), next_lease("t.bad", later=610)
    assert [isolating.can_clear(lease) for lease in (early, other, late)] == [False, False, True]

    isolating.clear_mark(late, DATABASE)

    assert Partition.objects.get(pk="acme").isolation is None


def test_a_mark_that_was_renewed_since_the_claim_stays(settings):
    harm("crashed")
    late = next_lease("t.bad", later=610)
    settings.TENANTFAIR = {**settings.TENANTFAIR, "ISOLATION_PERIOD": 700}
    harm("crashed")

    isolating.clear_mark(late, DATABASE)

    assert reason("t.bad") == "crashed"


def test_a_tenant_keeps_only_its_latest_marks():
    for number in range(20):
        harm("crashed", f"t.bad{number}")

    assert set(Partition.objects.get(pk="acme").isolation) == {f"t.bad{number}" for number in range(4, 20)}


@pytest.mark.parametrize("stored", [[1], "text", {"t.bad": 1}, {"t.bad": {"harm": "odd", "until": 1}}])
def test_what_raw_sql_has_stored_is_no_mark_and_is_overwritten(stored):
    harm("crashed")
    Partition.objects.update(isolation=stored)
    assert reason("t.bad") is None

    harm("crashed")

    assert reason("t.bad") == "crashed"


def test_a_crash_keeps_the_start_frees_the_slot_and_leads_to_poison():
    policy_in_force(max_attempts=1)
    lease = next_lease("t.bad")
    error = {"exception_class_path": "tenantfair.exceptions.ProcessDied", "traceback": "signal 11"}

    assert runs.finish([runs.Crashed(lease, error)]) == {lease.run_id}

    run = Run.objects.get()
    assert (run.claim_attempts, run.failures, run.tenant_admitted_at) == (1, 0, None)
    assert run.wake_at - run.updated_at == timedelta(seconds=1)
    runs.interrupt(run.run_id)
    Run.objects.update(claim_attempts=1)
    assert [poisoned.run_id for poisoned in claim().poisoned] == [run.run_id]
    assert Run.objects.get().errors == [error]


def test_explain_names_the_harm_and_the_task_for_a_run_and_its_tenant():
    harm("crashed")
    run = run_in("queued", tenant_id="acme", task_path="t.good")

    for why in (runs.explain(run.run_id), runs.explain_tenant("acme")):
        assert (why.isolation, why.isolated_for) == ("crashed", "t.bad")
        assert why.sentence.endswith('process of its own. The tenant\'s task "t.bad" has killed a process.')
    runs.cancel(run.run_id)
    assert runs.explain(run.run_id).isolation is None


@pytest.mark.parametrize(
    ("state", "columns", "isolation"),
    [
        ("queued", {}, None),
        ("claimed", {"claimed_at": Now(), "claim_attempts": 1}, None),
        ("claimed", {"claimed_at": Now(), "claim_attempts": 2}, "restarted"),
        ("claimed", {"claimed_at": Now() - timedelta(days=1), "claim_attempts": 0}, "restarted"),
        ("queued", {"claim_attempts": 1}, "restarted"),
        ("queued", {"task_path": apart.module_path}, "requested"),
    ],
)
def test_explain_names_the_reasons_of_the_run_itself(state, columns, isolation):
    run = run_in(state, tenant_id="acme", **columns)

    assert runs.explain(run.run_id).isolation == isolation
    assert runs.explain_tenant("acme").isolation is None


def test_the_pages_of_a_run_and_a_tenant_say_why_they_are_isolated(admin_client):
    harm("blocked")
    run = run_in("queued", tenant_id="acme")

    for page in (f"run/{run.pk}", "partition/acme"):
        answer = admin_client.get(f"/admin/tenantfair/{page}/change/")
        assert "had to be stopped by force" in answer.content.decode()


def test_isolated_is_true_or_false():
    with pytest.raises(InvalidTask, match="isolated is True or False, not 'yes'"):
        task_options(isolated="yes")
