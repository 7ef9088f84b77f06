"""Each row of `neighbours.py`, on a real worker."""

import os
from collections import Counter
from contextlib import closing, suppress
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from django.db import connection

from tenantfair import policy, runs
from tenantfair.exceptions import RunBusy
from tenantfair.models import PeriodicTask
from tests.long.bystander.neighbours import BYSTANDER, NEIGHBOUR, TABLE, THREADS, of
from tests.long.bystander.tasks import work
from tests.long.processes.stage import Stage, until
from tests.support.db.threads import in_django_thread

pytestmark = pytest.mark.django_db(transaction=True)

# The small size is more than two batches of any maintenance pass.
SCENES = {
    "small": (1100, {}),
    "full": (20_000, {}),
    "unsplit": (1100, {"RESERVE_PROCESS": False}),
    "auto": (1100, {"RESERVE": "auto"}),
}


class Scene(Stage):
    """A worker on the test's own database, so that the test can use the API."""

    def __init__(self, folder, size, settings):
        url = urlsplit(os.environ["DATABASE_URL"])
        server = SimpleNamespace(url=lambda name: f"{url.scheme}://{url.netloc}/{name}?{url.query}")
        super().__init__(server, connection.settings_dict["NAME"], folder)
        self.tenantfair = dict(settings)
        self.reserve = 10 if settings.get("RESERVE") == "auto" else 3
        # The unreserved threads, but for the bystander's long run and one that a lender may keep.
        self.lent = THREADS - self.reserve - 2
        self.size, self.never, self.background = size, str(self.gate()), []

    def until(self, condition, what):
        return until(condition, what, seconds=120)

    def starts(self, tenant):
        return [line for line in self.ledger.events("start") if line["tenant"] == tenant]

    def until_starts(self, count, tenant=NEIGHBOUR):
        self.until(lambda: len(self.starts(tenant)) >= count, f"{tenant} has {count} starts")

    def cancel(self, rows):
        for run in rows:
            with suppress(RunBusy):
                runs.cancel(run.run_id)

    def meanwhile(self, action):
        self.background.append(in_django_thread(action))


@pytest.fixture(params=SCENES)
def scene(request, settings, tmp_path):
    scene = Scene(tmp_path, *SCENES[request.param])
    settings.TENANTFAIR = scene.tenantfair
    try:
        scene.worker = scene.start_worker()
        yield scene
    finally:
        scene.close()


@pytest.mark.parametrize("neighbour", TABLE)
def test_the_bystanders_runs_start_once_and_complete_before_the_neighbours(scene, neighbour):
    # A tenant's share is its weight: one thread for the long run, and one for the others.
    policy.configure(BYSTANDER, weight=2)
    gate = scene.gate()
    long_run = runs.enqueue(work, args=[str(gate)], tenant_id=BYSTANDER)
    scene.until_started(str(long_run))

    TABLE[neighbour](scene)

    PeriodicTask.objects.create(tenant=BYSTANDER, name="often", task=work.module_path, args=[None], every=1)
    runs.enqueue_many([runs.NewRun(task=work, tenant_id=BYSTANDER)] * 5)
    keyed = [str(runs.enqueue(work, tenant_id=BYSTANDER, serial_key="one")) for _ in range(3)]
    scene.until(of(BYSTANDER).filter(args=[None]).exists, "the periodic task fires")
    PeriodicTask.objects.filter(tenant=BYSTANDER).delete()
    unfinished = of(BYSTANDER).filter(finished_at=None)
    scene.until(lambda: not unfinished.exclude(run_id=long_run).exists(), "the short runs end")
    gate.open()
    scene.until(lambda: not unfinished.exists(), "the long run ends")

    assert of(NEIGHBOUR).filter(finished_at=None).exists()
    assert [
        (run.status, run.errors) for run in of(BYSTANDER) if run.errors or run.status != "completed"
    ] == []
    started = [line["run"] for line in scene.starts(BYSTANDER)]
    assert Counter(started) == {str(run.run_id): 1 for run in of(BYSTANDER)}
    assert [run_id for run_id in started if run_id in keyed] == keyed
    for action in scene.background:
        action.result()


@pytest.mark.parametrize(
    ("size", "flags", "weights", "threads"),
    [
        ("small", "", [1] * 3, 17),
        ("auto", "", [1] * 10, 10),
        ("small", "--concurrency 27 --reserve 10", [1] * 10, 17),
        ("small", "--concurrency 24 --reserve 7", [1, 2, 4], 17),
    ],
)
def test_a_quiet_tenant_starts_beside_the_promised_number_that_hang(
    settings, tmp_path, size, flags, weights, threads
):
    with closing(Scene(tmp_path, 30, {"RESERVE": size})) as scene:
        settings.TENANTFAIR = scene.tenantfair
        scene.start_worker(*flags.split()).until_said("reserved threads")
        for number, weight in enumerate(weights):
            policy.configure(tenant := f"hanging {number}", weight=weight)
            runs.enqueue_many([runs.NewRun(task=work, args=[scene.never], tenant_id=tenant)] * scene.size)
            scene.until_starts(weight if number else threads, tenant)

        scene.until_completed(str(runs.enqueue(work, tenant_id=BYSTANDER)))

        assert len(scene.starts("hanging 0")) == threads
