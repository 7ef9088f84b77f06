"""The manual's promise about bad neighbours: each row of `neighbours.py` in each set-up, on real workers."""

import os
from collections import Counter
from contextlib import closing, suppress
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from django.db import connection

from tenantfair import frameworks, policy, runs
from tenantfair.exceptions import RunBusy
from tenantfair.models import PeriodicTask
from tenantfair.tenants import tenant as as_tenant
from tests.long.bystander.neighbours import BYSTANDER, NEIGHBOUR, TABLE, THREADS, of
from tests.long.bystander.tasks import as_celery_task, as_coroutine, work
from tests.long.processes.stage import Stage, until
from tests.support.db.refusals import refused_role  # noqa: F401
from tests.support.db.threads import in_django_thread
from tests.support.docs_pages import DOCS

pytestmark = pytest.mark.django_db(transaction=True)

# The small size is more than two batches of any maintenance pass.
COLUMNS = {
    "defaults": (1100, {}),
    "processes": (1100, {"POOL": "processes", "CONCURRENCY": 8}),
    "loop": (1100, {"EVENT_LOOP": True}),
    "celery": (1100, {"CELERY": {"APP": "tests.long.bystander.tasks.app"}}),
}
# More ways to set threads up.
VARIANTS = {
    "full": (20_000, {}),
    "unsplit": (1100, {"RESERVE_PROCESS": False}),
    "half": (1100, {"RESERVE": 10}),
}


class Scene(Stage):
    """A worker on the test's own database, so that the test can use the API."""

    def __init__(self, folder, size, settings):
        url = urlsplit(os.environ["DATABASE_URL"])
        server = SimpleNamespace(url=lambda name: f"{url.scheme}://{url.netloc}/{name}?{url.query}")
        super().__init__(server, connection.settings_dict["NAME"], folder)
        self.tenantfair = dict(settings)
        self.is_pool = "POOL" in settings or "CELERY" in settings
        self.processes = 8 if self.is_pool else 2 if settings.get("RESERVE_PROCESS", True) else 1
        threads, self.reserve = (
            (8, 1) if self.is_pool else (THREADS, 10 if settings.get("RESERVE") == 10 else 3)
        )
        # The unreserved threads, but for the bystander's long run and one that a lender may keep.
        self.lent = threads - self.reserve - 2
        self.size, self.never, self.background = size, str(self.gate()), []
        self.top_up = lambda: None

    def send(self, count, task, *args, tenant=NEIGHBOUR, timeout=None):
        """Enqueue runs of a task in the form that this set-up is for, and return their ids as text."""
        named = [task.func.__name__, *args]
        if "CELERY" in self.tenantfair:
            with as_tenant(tenant):
                return [as_celery_task.apply_async(named, time_limit=timeout).id for _ in range(count)]
        if "EVENT_LOOP" in self.tenantfair:
            task, args = as_coroutine, named
        new = runs.NewRun(task=task, args=args, tenant_id=tenant, timeout=timeout)
        return list(map(str, runs.enqueue_many([new] * count)))

    def keep_up(self, count, task, *args):
        """Let the neighbour have `count` unfinished runs from now on."""
        unfinished = of(NEIGHBOUR).filter(finished_at=None, poisoned_at=None)
        self.top_up = lambda: self.send(count - unfinished.count(), task, *args)

    def until(self, condition, what):
        def check():
            self.top_up()
            return condition()

        return until(check, what, seconds=120)

    def until_completions(self, count):
        self.until(lambda: of(NEIGHBOUR).filter(status="completed").count() >= count, "its runs complete")

    def cite(self, page, words):
        """Name the words of the manual that make this cell an exception."""
        assert words in (DOCS / page).read_text()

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


@pytest.fixture
def scene(setup, neighbour, settings, tmp_path, refused_role, monkeypatch):  # noqa: F811
    monkeypatch.setenv("PROCESS_LIMITED_ROLE", refused_role)
    with closing(Scene(tmp_path, *(COLUMNS | VARIANTS)[setup])) as scene:
        scene.settings, scene.role = "tests.long.bystander.settings", refused_role
        scene.tenantfair |= TABLE[neighbour].keys
        settings.TENANTFAIR = scene.tenantfair
        for framework in frameworks.enabled().values():
            framework.ready()
        scene.worker = scene.start_worker(*TABLE[neighbour].flags)
        yield scene


@pytest.mark.parametrize("setup", COLUMNS)
@pytest.mark.parametrize("neighbour", TABLE)
def test_a_bad_neighbour_costs_the_bystander_nothing(scene, neighbour, setup):
    assert_bystander_is_served(scene, TABLE[neighbour], setup)


@pytest.mark.parametrize("setup", VARIANTS)
@pytest.mark.parametrize("neighbour", TABLE)
def test_nor_does_it_at_full_size_or_with_another_reserve(scene, neighbour, setup):
    assert_bystander_is_served(scene, TABLE[neighbour], "defaults")


def assert_bystander_is_served(scene, neighbour, column):
    """While the neighbour's work lasts, the bystander's runs start once and complete."""
    # A tenant's share is its weight: one thread for the long run, and one for the others.
    policy.configure(BYSTANDER, weight=2)
    gate = scene.gate()
    [long_run] = scene.send(1, work, str(gate), tenant=BYSTANDER)
    scene.until_started(long_run)

    neighbour(scene)

    PeriodicTask.objects.create(tenant=BYSTANDER, name="often", task=work.module_path, args=[None], every=1)
    scene.send(5, work, tenant=BYSTANDER)
    keyed = [str(runs.enqueue(work, tenant_id=BYSTANDER, serial_key="one")) for _ in range(3)]
    scene.until(of(BYSTANDER).filter(args=[None]).exists, "the periodic task fires")
    PeriodicTask.objects.filter(tenant=BYSTANDER).delete()
    unfinished = of(BYSTANDER).filter(finished_at=None)
    scene.until(lambda: not unfinished.exclude(run_id=long_run).exists(), "the short runs end")
    gate.open()
    scene.until(lambda: not unfinished.exists(), "the long run ends")

    assert of(NEIGHBOUR).filter(finished_at=None).exists() or scene.top_up()
    assert [
        (run.status, run.errors) for run in of(BYSTANDER) if run.errors or run.status != "completed"
    ] == []
    started = [line["run"] for line in scene.starts(BYSTANDER)]
    if exception := neighbour.restarts.get(column):
        scene.cite("sharing/guarantees.md", exception)
        started = list(dict.fromkeys(started))
    assert Counter(started) == {str(run.run_id): 1 for run in of(BYSTANDER)}
    assert [run_id for run_id in started if run_id in keyed] == keyed
    for action in scene.background:
        action.result()


@pytest.mark.parametrize(
    ("size", "flags", "weights", "threads"),
    [
        ("small", "", [1] * 3, 17),
        (10, "", [1] * 10, 10),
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
