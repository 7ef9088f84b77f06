"""A tenant that cancels in a loop takes no reserved thread of a small worker."""

from contextlib import closing

import pytest

from tenantfair import runs
from tests.long.bystander.neighbours import NEIGHBOUR, flood, of
from tests.long.bystander.tasks import work
from tests.long.bystander.test_bystander import Scene

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(params=["split", "unsplit"])
def scene(request, settings, tmp_path):
    keys = {"CONCURRENCY": 6, "CANCEL_GRACE": "1h", "RESERVE_PROCESS": request.param == "split"}
    with closing(Scene(tmp_path, 20, keys)) as scene:
        settings.TENANTFAIR = scene.tenantfair
        yield scene


def test_a_quiet_tenant_starts_after_each_round_of_cancels(scene):
    flood(scene.size, work, scene.never)
    scene.start_worker()
    scene.until_starts(4)

    for _ in range(8):
        scene.cancel(of(NEIGHBOUR).exclude(claim_token=None))
        flood(6, work, scene.never)
        scene.until_completed(str(runs.enqueue(work, tenant_id="quiet")))

    # The cancelled tasks never end, so each start still has its thread.
    assert len(scene.starts(NEIGHBOUR)) < 6
    assert not any(line["child"] for line in scene.ledger.events("start"))
