"""In each set-up of the guide, a mail waits neither for all tenants' reports nor for its own import."""

import pytest

from tenantfair import runs
from tenantfair.models import Run
from tests.long.bystander.tasks import work
from tests.long.bystander.test_bystander import Scene
from tests.support.docs_pages import DOCS, blocks

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(params=["two commands", "one command"])
def scene(request, settings, tmp_path):
    guide, chosen = blocks(DOCS / "sharing/slow-work.md"), {}
    commands = [line.split()[3:] for block in guide if block.language == "sh" for line in block.commands]
    commands = [flags for flags in commands if bool(flags) == (request.param == "two commands")]
    for key in ("QUEUE_TURNS", "QUEUE_LIMITS") if request.param == "one command" else ("QUEUE_TURNS",):
        text = next(block.text for block in guide if key in block.text)
        exec(text, {"TENANTFAIR": chosen, "TASKS": {"default": {}}})
    scene = Scene(tmp_path, 1100, chosen)
    scene.settings = "tests.long.bystander.two_queues"
    settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": ["default", "slow"]}}
    settings.TENANTFAIR = scene.tenantfair
    try:
        for flags in commands:
            scene.start_worker(*flags)
        yield scene
    finally:
        scene.close()


def start_slow_runs(scene, tenants, starts):
    runs.enqueue_many(
        runs.NewRun(task=work, args=[scene.never], tenant_id=each, queue_name="slow") for each in tenants
    )
    if limits := scene.tenantfair.get("QUEUE_LIMITS"):
        starts = min(starts, limits["slow"]["cap"])
    scene.until(lambda: len(scene.ledger.events("start")) >= starts, "slow runs hold their threads")


def assert_mails_complete(scene, tenants):
    ids = runs.enqueue_many(runs.NewRun(task=work, tenant_id=each) for each in tenants)
    scene.until(lambda: Run.objects.filter(status="completed").count() == len(ids), "the mails complete")
    assert set(Run.objects.exclude(finished_at=None).values_list("run_id", flat=True)) == set(ids)


def test_mails_pass_a_report_for_every_tenant(scene):
    start_slow_runs(scene, range(scene.size), 8)
    assert_mails_complete(scene, range(0, scene.size, 100))


def test_a_mail_passes_its_tenants_own_import(scene):
    scene.until_started(str(runs.enqueue(work, args=[scene.never], tenant_id="own", queue_name="slow")))
    start_slow_runs(scene, "abc" * 100, 6)
    assert_mails_complete(scene, ["own"])


@pytest.mark.parametrize("scene", ["only turns"], indirect=True)
@pytest.mark.parametrize("tenants", [1, 500])
def test_with_only_turns_a_mail_gets_the_thread_of_a_slow_run_that_ends(scene, tenants):
    gate = scene.gate()
    for run_id in [runs.enqueue(work, args=[str(gate)], tenant_id=0, queue_name="slow") for _ in range(4)]:
        scene.until_started(str(run_id))
    start_slow_runs(scene, [number % tenants for number in range(500)], 17 if tenants == 1 else 20)
    mail = runs.enqueue(work, tenant_id=tenants - 1)

    gate.open()

    scene.until_completed(str(mail))
    assert len(scene.ledger.events("start")) <= 25
