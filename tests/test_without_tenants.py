"""`TENANT_MODE = "single"` is all that a project without tenants needs, and nothing that it reads has any."""

import re
import threading
from contextlib import suppress
from datetime import timedelta
from io import StringIO

import pytest
from django.core import checks
from django.core.management import CommandError, call_command
from django.db.models import F

from tenantfair import claim, policy, runs
from tenantfair.compat import task
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.support import tasks
from tests.support.admin_pages import POLICY_URL, page_of
from tests.support.worker_parts import run_until_idle

pytestmark = pytest.mark.django_db

SINGLE = {"TENANT_MODE": "single"}
FIFO = {"TENANT_MODE": "none"}
FOREIGN_WORDS = re.compile(
    r".{0,40}(?:tenant(?!fair|_)|legacy|\bscope|2,?147,?483,?647).{0,40}", re.IGNORECASE
)
THREADS = 12
together = threading.Barrier(THREADS)


@pytest.fixture(autouse=True)
def single(settings):
    settings.TENANTFAIR = SINGLE
    settings.TASKS = {"default": {**settings.TASKS["default"], "QUEUES": ["default", "mail"]}}


@task
def meet():
    together.wait(60)


def results(**options):
    return [outcome.result for outcome in drain(**options)]


def test_the_checks_find_nothing():
    assert checks.run_checks(tags=["tenantfair"], databases=["default"]) == []


def test_runs_start_by_priority_and_then_in_order():
    for number, priority in enumerate([0, 0, 5, -1, 5]):
        tasks.add.using(priority=priority).enqueue(number, 0)

    assert results() == [2, 4, 0, 1, 3]


def test_queues_are_served_and_paused_one_by_one():
    tasks.add.enqueue(1, 0)
    tasks.add.using(queue_name="mail").enqueue(2, 0)
    call_command("tenantfair_caps", "pause", "--queue=default", stdout=StringIO())

    assert results(queues=["default"]) == []
    assert results() == [2]
    policy.resume_queue("default")
    assert results() == [1]


def test_unique_keys_batches_and_periodic_tasks_work(settings):
    entry = {"task": tasks.add.module_path, "args": [5, 0], "every": "1h"}
    settings.TENANTFAIR = {**SINGLE, "PERIODIC": {"hourly": entry}}
    for _ in range(2):
        runs.enqueue(tasks.add, args=[1, 0], unique_key="once")
    runs.enqueue_batch(
        [runs.NewRun(task=tasks.add, args=[2, 0])], then=[runs.NewRun(task=tasks.add, args=[3, 0])]
    )

    assert sorted(results(now=timedelta(0)) + results(now=timedelta(hours=1))) == [1, 2, 3, 5]


@pytest.mark.django_db(transaction=True)
def test_only_the_threads_limit_how_many_run_at_once():
    for _ in range(THREADS):
        runs.enqueue(meet, retry_limit=0)

    run_until_idle(concurrency=THREADS)

    assert Run.objects.filter(status="completed").count() == THREADS


def test_a_fifo_database_stays_fifo_and_keeps_its_runs_when_the_setting_changes(settings):
    settings.TENANTFAIR = FIFO
    for number in range(3):
        tasks.add.enqueue(number, 0)
    assert policy.synchronize().policy.mode == "legacy"
    (running,) = claim.claim_due(1, allow_in_transaction=True).leases

    settings.TENANTFAIR = SINGLE
    tasks.add.using(priority=1).enqueue(3, 0)

    assert results() == [3, 1, 2]
    assert runs.finish([runs.Completed(running, 0)]) == {running.run_id}


@pytest.fixture(params=[SINGLE, FIFO], ids=["single", "fifo"])
def busy(request, settings):
    """Runs in each state, a batch and an expired lease."""
    settings.TENANTFAIR = request.param
    tasks.add.enqueue(1)
    runs.enqueue(tasks.fail, retry_limit=0)
    tasks.fail.enqueue()
    drain()
    runs.enqueue_batch([runs.NewRun(task=tasks.add, args=[number]) for number in range(4)])
    expired, _ = claim.claim_due(2, allow_in_transaction=True).leases
    hour = timedelta(hours=1)
    Run.objects.filter(run_id=expired.run_id).update(
        claimed_at=F("claimed_at") - hour, wake_at=F("wake_at") - hour
    )
    Run.objects.filter(status="running", claim_token=None, failures=0).update(wake_at=F("wake_at") - hour)


@pytest.mark.slow
@pytest.mark.usefixtures("busy")
def test_no_page_that_the_admin_links_to_speaks_of_tenants(admin_client):
    pending, seen, found = ["/admin/tenantfair/"], set(), {}
    while pending:
        url = pending.pop()
        if (kind := re.sub(r"[0-9a-f-]{36}|\?.*", "", url)) in seen:
            continue
        seen.add(kind)
        page = page_of(admin_client.get(url, follow=True))
        pending += [link for link in page.links if link.startswith("/admin/tenantfair/")]
        if words := FOREIGN_WORDS.findall(page.text):
            found[kind] = words

    assert len(seen) > 10
    assert not found, "\n".join(map(str, found.items()))


@pytest.mark.usefixtures("busy")
def test_no_command_speaks_of_tenants():
    due = Run.objects.filter(status="running", claim_token=None).latest("pk")
    out = StringIO()
    for command in ("inspect", "caps list", f"explain {due.run_id}", "leases", "health", "doctor"):
        name, *arguments = command.split()
        with suppress(CommandError):
            call_command(f"tenantfair_{name}", *arguments, stdout=out, stderr=out)

    assert FOREIGN_WORDS.findall(out.getvalue()) == []


def test_the_policy_page_pauses_everything_and_keeps_the_cap(admin_client):
    before = policy.synchronize().policy
    form = {"_pause": "", "expected_version": before.version}

    assert admin_client.post(POLICY_URL, form).status_code == 302

    after = policy.get_default()
    assert (after.paused, after.cap, after.scan_budget) == (True, before.cap, before.scan_budget)
