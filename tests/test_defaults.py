"""The defaults work beside each choice that changes how a worker is put together."""

import pytest

from tenantfair.models import Run
from tenantfair.worker import Worker
from tests.support.tasks import echo


@pytest.mark.parametrize(
    "keys",
    [
        {},
        {"TENANT_MODE": "single"},
        {"TENANT_MODE": "none"},
        {"TENANT_MODE": "single", "ENGINE": "fifo"},
        {"SHARE": "starts"},
        {"EVENT_LOOP": True},
        {"CONCURRENCY": 1},
    ],
    ids=str,
)
@pytest.mark.django_db(transaction=True)
def test_a_worker_completes_a_run(settings, keys):
    settings.TENANTFAIR = keys
    echo.using(tenant=None if "TENANT_MODE" in keys else "acme").enqueue()

    assert Worker(until_idle=True).run() == 0
    assert Run.objects.get().status == "completed"
