"""The supervisor rebuilds a dead worker's leases from their runs, by the names of the fields."""

import pytest

from tenantfair import policy, runs
from tenantfair.claim import claim_due
from tenantfair.execution import large_payloads
from tenantfair.models import Run
from tenantfair.worker.supervision.settling import _lease
from tests.support.tasks import echo


@pytest.mark.django_db(transaction=True)
def test_a_rebuilt_lease_equals_the_claimed_one():
    policy.synchronize()
    runs.enqueue(echo, tenant_id="acme", args=[1])
    (claimed,) = claim_due(1).leases
    rebuilt = _lease(Run.objects.get())
    assert rebuilt.lacks_payloads
    rebuilt = large_payloads.completed(rebuilt, "default")
    assert rebuilt._replace(work_class=claimed.work_class, eligible_at=claimed.eligible_at) == claimed
