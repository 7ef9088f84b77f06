"""A task can remove any tenant but its own."""

import pytest

from tenantfair import runs, task
from tenantfair.models import Partition
from tenantfair.testing import drain
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db


@task
def remove(tenant_id):
    return runs.remove_tenant(tenant_id).removed


def test_its_own_tenant_is_refused_before_anything_changes():
    other = runs.enqueue(echo, tenant_id="acme", run_after="1h")
    remove.using(tenant="acme").enqueue("acme")
    (outcome,) = drain()
    assert outcome.error["exception_class_path"].endswith("WaitRefused")
    assert "runs.TENANTLESS" in outcome.error["traceback"]
    assert (runs.get(other).state, Partition.objects.get().paused) == ("scheduled", False)


def test_the_remedy_works():
    runs.enqueue(echo, tenant_id="acme", run_after="1h")
    remove.using(tenant=runs.TENANTLESS).enqueue("acme")
    assert [outcome.result for outcome in drain()] == [True]
