"""With manual recovery nothing starts a run again whose attempt has begun and has no outcome."""

from datetime import timedelta

import pytest
from django.db import IntegrityError
from django.utils import timezone

from tenantfair import doctor, leases, policy, runs
from tenantfair.claim import claim_due, next_claim_in, sweep
from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError
from tenantfair.execution import execute
from tenantfair.execution.context import LeaseMonitor
from tenantfair.models import AuditEntry, Policy, Run
from tests.certify import scene
from tests.support.claims import LEASE, at
from tests.support.factories import claimed_lease, lease_of, policy_in_force, run_in, snapshot

pytestmark = pytest.mark.django_db(transaction=True)


def start_worker(settings, **changes):
    settings.TENANTFAIR = {**settings.TENANTFAIR, **changes}
    policy.synchronize()


def test_the_setting_and_the_column_take_two_values(settings):
    assert get_settings().lease_recovery == policy.get_default().lease_recovery == "automatic"
    start_worker(settings, LEASE_RECOVERY="manual")
    assert policy.get_default().lease_recovery == "manual"
    assert AuditEntry.objects.get(actor="settings").after["lease_recovery"] == "manual"
    with pytest.raises(IntegrityError):
        Policy.objects.update(lease_recovery="Manual")
    with pytest.raises(ConfigurationError, match="automatic, manual"):
        start_worker(settings, LEASE_RECOVERY="never")


@pytest.mark.parametrize("engine", ["tenant_fair", "fifo"])
def test_workers_rest_beside_expired_leases_until_recovery_is_automatic_again(settings, engine):
    start_worker(settings, TENANT_MODE="none", ENGINE=engine, LEASE_RECOVERY="manual")
    retried, last = run_in("claimed", tenant_id=None), run_in("claimed", tenant_id=None, claim_attempts=5)
    before = snapshot(retried), snapshot(last)

    batch = claim_due(10)

    assert (list(batch.leases), list(batch.poisoned)) == ([], [])
    assert (snapshot(retried), snapshot(last)) == before
    assert next_claim_in() is None
    assert claim_due(10).call.inspections == 0
    assert [finding.id for finding in doctor.examine().findings] == ["claim_expired"]
    if engine == "tenant_fair":
        assert policy.inspect(None).parked
        assert sweep()[1] == 0

    start_worker(settings, LEASE_RECOVERY="automatic")

    assert next_claim_in() == 0
    batch = claim_due(10)
    assert [run.run_id for run in (*batch.leases, *batch.poisoned)] == [retried.run_id, last.run_id]


def test_the_function_ignores_the_callers_cutoff_and_the_lease_keeps_its_slot(domain):
    domain.policy(2)
    domain.options(lease_recovery="manual")
    domain.expired("a")
    first, _ = domain.queued("a", 2)
    assert domain.ids(domain.claim(5, cutoff=at(0), preference="expired").outcomes) == [first]
    assert domain.awake() == set()


@pytest.mark.parametrize("share", ["starts", "slots"])
def test_a_certificate_does_not_take_an_expired_lease_for_a_wait(domain, share):
    domain.policy(50)
    domain.options(lease_recovery="manual", share=share)
    domain.queued("hot", 40)
    domain.expired("stuck", 2)

    def play():
        for number in range(6):
            assert scene.claim(domain, now=at(number * LEASE)).scopes == ["hot"]
        domain.options(lease_recovery="automatic")
        assert "stuck" in scene.claim(domain, 2, now=at(6 * LEASE)).scopes

    assert scene.certified(play).violations == []


def excused(lease):
    return runs.finish([execute(lease, monitor=LeaseMonitor(excuses=lambda error: True))])


GIVING_BACK = {
    "a release": lambda lease: runs.finish([runs.Released(lease, started=True)]),
    "an outage": excused,
    "a cut-off": lambda lease: runs.finish([runs.Released(lease, started=False, interrupted=True)]),
}


@pytest.mark.parametrize(("recovery", "state"), [("automatic", "ready"), ("manual", "claimed")])
@pytest.mark.parametrize("give_back", GIVING_BACK.values(), ids=GIVING_BACK)
def test_a_run_that_has_begun_is_given_back_only_with_automatic_recovery(give_back, recovery, state):
    policy_in_force(lease_recovery=recovery)
    lease = claimed_lease(task_path="tests.support.tasks.fail", args=[])
    give_back(lease)
    assert runs.get(lease.run_id).state == state
    assert leases.count_stale() == (recovery == "manual")


def test_the_other_outcomes_of_the_batch_are_stored():
    policy_in_force(lease_recovery="manual")
    begun, unstarted, late = (claimed_lease() for _ in range(3))
    lost = lease_of(run_in("claimed"), claim_token=begun.run_id)

    accepted = runs.finish(
        [
            runs.Released(begun, started=False, interrupted=True),
            runs.Released(unstarted, started=False),
            runs.Completed(late, 1),
            runs.Released(lost, started=True),
        ]
    )

    assert accepted == {begun.run_id, unstarted.run_id, late.run_id}
    states = [runs.get(lease.run_id).state for lease in (begun, unstarted, late, lost)]
    assert states == ["claimed", "ready", "completed", "claimed"]
    assert [lease.run_id for lease in claim_due(5, now=timezone.now() + timedelta(days=1)).leases] == [
        unstarted.run_id
    ]
    assert Run.objects.get(run_id=begun.run_id).claim_token == begun.claim_token
