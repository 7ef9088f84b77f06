"""What one tenant's cancelled tasks take of a reserve of three threads, on real workers."""

import pytest

from tenantfair import runs
from tests.long.bystander.neighbours import NEIGHBOUR, flood
from tests.long.bystander.tasks import misbehave, work
from tests.long.bystander.test_bystander import Scene

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(params=["split", "unsplit"])
def scene(request, settings, tmp_path):
    keys = {"CONCURRENCY": 6, "RESERVE": 3, "CANCEL_GRACE": "1h", "RESERVE_PROCESS": request.param == "split"}
    scene = Scene(tmp_path, 20, keys)
    settings.TENANTFAIR = scene.tenantfair
    yield scene
    scene.close()


def start(scene, tenant):
    return scene.until_started(str(runs.enqueue(work, args=[scene.never], tenant_id=tenant)))[0]


@pytest.mark.parametrize("computes", [False, True])
def test_they_hold_one_reserved_thread(scene, computes):
    flood(scene.size, *((misbehave, "compute") if computes else (work, scene.never)))
    scene.start_worker()
    scene.until_starts(3)
    start(scene, "third")

    for _ in range(3):
        runs.cancel(start(scene, "cancelling")["run"])

    assert [bool(line["child"]) for line in scene.starts("cancelling")] == [False, True, True]
    assert not start(scene, "quiet")["child"]


def test_one_cancel_beside_the_tenants_own_backlog_starts_no_task_process(scene):
    gate = scene.gate()
    cancelled, _ = flood(2, work, scene.never)
    backlog = flood(scene.size, work, str(gate))
    worker = scene.start_worker()
    scene.until_starts(3)

    runs.cancel(cancelled)
    worker.until_said("its task may go on for CANCEL_GRACE")
    gate.open()

    scene.until_completed(*map(str, backlog))
    assert not any(line["child"] for line in scene.starts(NEIGHBOUR))
