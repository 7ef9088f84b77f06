"""A lease that another worker's start has shortened does not end under work that is renewed as before."""

from __future__ import annotations

import pytest

from tenantfair.models import Run
from tenantfair.worker.services.heartbeat import Heartbeat
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.factories import claimed_lease, policy_in_force
from tests.support.worker_parts import NEVER, hold, until, worker_context

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.slow
def test_a_heartbeat_follows_the_domain_to_a_shorter_lease() -> None:
    policy_in_force(lease_seconds=1)
    context = worker_context(heartbeat_seconds=NEVER)
    runs = Run.objects.filter(run_id=hold(context, claimed_lease()).lease.run_id)
    heartbeat = Heartbeat(context)
    heartbeat.renew()
    first = runs.get().claimed_at
    assert first is not None

    beating = in_django_thread(heartbeat.run)
    until(lambda: runs.filter(claimed_at__gt=first).exists(), "the lease is renewed again")

    heartbeat.stop()
    beating.result(timeout=LONGEST_WAIT_SECONDS)


def test_a_heartbeat_does_not_wait_for_its_own_interval_to_notice() -> None:
    policy_in_force(lease_seconds=30)
    context = worker_context(heartbeat_seconds=NEVER)
    lease = hold(context, claimed_lease()).lease
    heartbeat = Heartbeat(context)
    heartbeat._schedule_renewal()

    context.state.watch()
    heartbeat._step()

    assert Run.objects.get().claimed_at > lease.claimed_at
