"""A worker takes over only leases that have missed its own last four renewals."""

from datetime import UTC, datetime, timedelta

import pytest
from django.utils import timezone

from tenantfair import policy, runs
from tenantfair.claim import claim_due
from tenantfair.models import Run
from tenantfair.worker.renewals import Renewals
from tenantfair.worker.services.heartbeat import Heartbeat
from tests.support.tasks import echo
from tests.support.worker_parts import DispatcherRig, worker_context

START = datetime(2030, 1, 1, tzinfo=UTC)
LEASE = 60


@pytest.mark.parametrize(
    ("renewals", "oldest"),
    [
        pytest.param([0], -45, id="a new worker"),
        pytest.param([0, 15, 30, 45, 60], 15, id="regular renewals"),
        pytest.param([0, 15, 30, 45, 3600], 15, id="the first after a pause"),
        pytest.param([0, 15, 30, 45, 3600, 3615, 3630], 45, id="the third after a pause"),
        pytest.param([0, 15, 30, 45, 3600, 3615, 3630, 3645], 3600, id="the fourth after a pause"),
        pytest.param([0, 100, 200, 300, 400], 100, id="a worker that is often frozen"),
        pytest.param([0, 15, 30, 45, -3600], -3600, id="the clock is set back"),
    ],
)
def test_since_when_a_lease_must_have_gone_without_a_renewal(renewals, oldest):
    noted = Renewals()
    for seconds in renewals:
        noted.note(START + timedelta(seconds=seconds), LEASE)

    assert noted.oldest == START + timedelta(seconds=oldest)


def claimed_minutes_ago(minutes, tenant_id="acme"):
    policy.synchronize()
    run_id = runs.enqueue(echo, tenant_id=tenant_id, args=[1])
    claim_due(1)
    Run.objects.update(claimed_at=timezone.now() - timedelta(minutes=minutes))
    return run_id


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("engine", ["tenant_fair", "fifo"])
@pytest.mark.parametrize(("age", "before", "is_taken"), [(5, 6, False), (5, 4, True), (0.1, 0, False)])
def test_a_claim_takes_over_only_what_has_expired_and_is_older_than_it_is_told(
    settings, engine, age, before, is_taken
):
    settings.TENANTFAIR = {"TENANT_MODE": "none", "ENGINE": engine}
    run_id = claimed_minutes_ago(age, None)

    leases = claim_due(1, renewed_before=timezone.now() - timedelta(minutes=before)).leases

    assert [lease.run_id for lease in leases] == [run_id] * is_taken


@pytest.mark.django_db(transaction=True)
def test_after_a_pause_a_worker_starts_new_runs_at_once_and_takes_over_after_four_renewals():
    aged = claimed_minutes_ago(5)
    fresh = runs.enqueue(echo, tenant_id="other", args=[1])
    rig = DispatcherRig(threads=5)
    rig.context.state.renewals.note(timezone.now() - timedelta(minutes=6), LEASE)
    heartbeat = Heartbeat(rig.context)
    for _ in range(3):
        heartbeat.renew()

    with rig:
        rig.until_polled()
        assert [lease.run_id for lease in rig.launched] == [fresh]
        heartbeat.renew()
        rig.context.state.dispatcher_wakeup.request()
        rig.until_launched(2)

    assert rig.launched[1].run_id == aged


@pytest.mark.django_db(transaction=True)
def test_a_renewal_is_due_once_the_machine_has_slept(monkeypatch):
    policy.synchronize()
    heartbeat = Heartbeat(context := worker_context(heartbeat_seconds=3600))
    heartbeat._schedule_renewal()
    heartbeat._step_safely()
    assert context.state.renewals.oldest is None

    woken_at = timezone.now().timestamp() + 3600
    monkeypatch.setattr("time.time", lambda: woken_at)
    heartbeat._step_safely()

    assert context.state.renewals.oldest is not None
