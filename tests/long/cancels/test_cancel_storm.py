"""Runs are cancelled, replaced and killed at random, and the tasks' own records never exceed a cap."""

import random
import signal
from collections import defaultdict
from contextlib import closing, suppress
from itertools import accumulate

import pytest
from django.utils.module_loading import import_string

from tenantfair import doctor, frameworks, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import RunBusy, RunNotActive
from tenantfair.models import Batch, Run
from tenantfair.runs import NewRun
from tenantfair.tenants import tenant
from tests.long.bystander.test_bystander import Scene
from tests.long.cancels.tasks import in_thread, of_celery, on_loop, with_end

pytestmark = pytest.mark.django_db(transaction=True)

SETUPS = {
    "threads": {},
    "processes": {"POOL": "processes"},
    "loop": {"EVENT_LOOP": True},
    "celery": {"CELERY": {"APP": "tests.long.cancels.tasks.app"}, "POOL": "threads"},
}
TENANTS = ["single", "member 1", "member 2", "wide"]
QUEUES = ["default", "capped", "scarce"]
# Each cap, and the tasks that it counts.
CAPS = {
    "a tenant's": (1, lambda line: line["tenant"] == "single"),
    "a group's": (2, lambda line: line["tenant"].startswith("member")),
    "a tenant's in a queue": (1, lambda line: (line["tenant"], line["queue"]) == ("wide", "capped")),
    "a queue's own": (1, lambda line: line["queue"] == "scarce"),
}
CANCELS = 40


@pytest.fixture
def scene(setup, settings, tmp_path):
    keys = {
        "CONCURRENCY": 4,
        "RESERVE": 0,
        "LEASE_SECONDS": 6,
        "QUEUE_CAPS": {"capped": 1},
        "QUEUE_LIMITS": {"scarce": {"cap": 1}},
    }
    with closing(Scene(tmp_path, 0, keys | SETUPS[setup])) as scene:
        scene.settings = "tests.long.cancels.settings"
        settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": []}}
        settings.TENANTFAIR = scene.tenantfair
        for framework in frameworks.enabled().values():
            framework.ready()
        policy.synchronize()
        policy.put_override("single", 1)
        policy.put_override("group", 2)
        for member in TENANTS[1:3]:
            policy.configure(member, parent="group")
        yield scene


def enqueue(chance, setup):
    owner, queue = chance.choice(TENANTS), chance.choice(QUEUES)
    kind = chance.choice(["plain", "key", "end", "batch"])
    subject = f"<{owner} {chance.randrange(2) if kind == 'key' else chance.random()}>"
    args = [chance.randint(8, 25), queue, subject]
    task = with_end if kind == "end" else on_loop if setup == "loop" else in_thread
    with tenant(owner):
        if kind == "batch":
            new = NewRun(task=task, args=args, queue_name=queue)
            follower = NewRun(task=in_thread, args=[3, "default", subject])
            runs.enqueue_batch(
                [new], then=[follower], on_failure=follower, allow_failures=chance.random() < 0.5
            )
        elif kind == "plain" and setup == "celery":
            of_celery.apply_async(args, queue=queue)
        else:
            runs.enqueue(task, args=args, queue_name=queue, unique_key=subject if kind == "key" else None)


def cancel(run):
    """Cancel a run, and replace it if it has a key."""
    with suppress(RunBusy, RunNotActive):
        if "of_celery" in run.task_path:
            of_celery.AsyncResult(str(run.run_id)).revoke(terminate=True)
        else:
            runs.cancel(run.run_id)
    if run.unique_key:
        args = [3, "default", run.args[2]]
        runs.enqueue(
            import_string(run.task_path), args=args, tenant_id=run.tenant_id, unique_key=run.unique_key
        )


def most_at_once(executions):
    changes = sorted(change for first, last in executions for change in ((first["at"], 1), (last["at"], -1)))
    return max(accumulate(change for _, change in changes))


def is_anything_left():
    return (
        Run.objects.filter(finished_at=None).exists()
        or Batch.objects.filter(finished_at=None).exists()
        or Database("default").raw(
            "SELECT 1 FROM tenantfair_handover UNION SELECT 1 FROM tenantfair_absorbed"
        )
    )


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("setup", SETUPS)
def test_no_cap_is_exceeded_and_nothing_overlaps_its_follower(scene, setup, seed):
    chance = random.Random(seed)
    workers = [scene.start_worker(), scene.start_worker()]
    kill_at = chance.randrange(CANCELS - 10, CANCELS)

    def executing():
        """Return the claimed runs whose tasks have begun."""
        while Run.objects.filter(finished_at=None).count() < 16:
            enqueue(chance, setup)
        begun = {line["subject"] for line in scene.ledger.lines()[-30:]}
        claimed = Run.objects.exclude(claim_token=None).order_by("pk")
        return [run for run in claimed if any(each in str([run.args, run.kwargs]) for each in begun)]

    for number in range(CANCELS):
        cancel(chance.choice(scene.until(executing, "a task executes")))
        if number == kill_at:
            chance.choice(workers).signal(signal.SIGKILL)
    scene.until(lambda: not is_anything_left(), "nothing is left waiting")

    lines = defaultdict(list)
    for line in scene.ledger.lines():
        lines[line["id"]].append(line)
    executions = [(each[0], each[-1]) for each in lines.values() if len(each) > 1]
    for name, (cap, counts) in CAPS.items():
        assert most_at_once(each for each in executions if counts(each[0])) <= cap, name
    for subject in {first["subject"] for first, _ in executions}:
        assert most_at_once(each for each in executions if each[0]["subject"] == subject) == 1, subject
    assert Run.objects.filter(status="cancelled", started_at__isnull=False).count() > CANCELS / 2
    assert doctor.examine("default").findings == ()
