"""The manual's recipes do what their pages promise."""

import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from uuid import uuid4

import pytest
from asgiref.sync import async_to_sync
from django.core.checks import run_checks

from tenantfair import policy, runs
from tenantfair.claim import claim_due
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.docs.test_examples import Page
from tests.support.docs_pages import DOCS, blocks
from tests.support.tasks import add
from tests.support.worker_parts import until

pytestmark = [pytest.mark.slow, pytest.mark.django_db]


@contextmanager
def files_of(path):
    """Make a page's modules importable, and put its settings in force."""
    with ExitStack() as stack:
        page = Page(DOCS / path, stack)
        for block in blocks(DOCS / path):
            if block.file:
                page.run(block)
        yield


@pytest.fixture
def recipes():
    with files_of("tasks/recipes.md"):
        yield


@contextmanager
def two_threads(release):
    """Run a worker. At the end, set the event that its tasks may be waiting for."""
    worker = Worker(concurrency=2, interval=0.05)
    with ThreadPoolExecutor(1) as executor:
        running = executor.submit(worker.run)
        try:
            yield
        finally:
            release.set()
            worker.stop()
        assert running.result() == 0


def test_a_plan_applies_before_any_worker_and_to_queued_runs(recipes):
    apply_plan = sys.modules["shop.plans"].apply_plan
    apply_plan("acme", "free")
    runs.enqueue_many(runs.NewRun(task=add, args=[1], tenant_id="acme") for _ in range(12))
    policy.synchronize()

    assert len(claim_due(12, allow_in_transaction=True).leases) == 2
    apply_plan("acme", "team")
    assert len(claim_due(12, allow_in_transaction=True).leases) == 8
    assert policy.inspect("acme").weight == 2


@pytest.mark.django_db(transaction=True)
def test_runs_that_wait_for_an_object_hold_no_thread_and_all_happen(recipes):
    recipe, release, uploaded = sys.modules["shop.calendars"], threading.Event(), []

    def upload(calendar_id, event):
        uploaded.append(event)
        if event == "first":
            release.wait()

    recipe.upload = upload
    add_event = recipe.add_event.using(tenant="acme")
    with two_threads(release):
        add_event.enqueue(1, "first")
        until(lambda: uploaded, "the first run has the lock")
        waiting = [add_event.enqueue(1, event).id for event in ("second", "third")]
        until(lambda: all(runs.get(each).started_at for each in waiting), "both have tried the lock")

        runs.wait(add_event.enqueue(2, "other calendar").id, timeout="20s")
        runs.wait(add_event.using(tenant="globex").enqueue(1, "other tenant").id, timeout="20s")
        assert uploaded == ["first", "other calendar", "other tenant"]

        release.set()
        assert [runs.wait(each, timeout="20s").state for each in waiting] == ["completed"] * 2

    assert sorted(uploaded[3:]) == ["second", "third"]
    assert [runs.get(each).failures for each in waiting] == [0, 0]


@pytest.mark.django_db(transaction=True)
@pytest.mark.urls("shop.urls")
def test_the_progress_bar_follows_the_run_to_its_end(recipes, client):
    release = threading.Event()
    sys.modules["shop.exports"].write_page = lambda number: number < 10 or release.wait()

    with tenant("acme"):
        url = client.post("/exports/").url
        assert 'value="0"' in client.get(url).text
        with two_threads(release):
            until(lambda: 'value="10" max="40"' in client.get(url).text, "the bar shows ten pages")
            assert "Refresh" in client.get(url)
        assert client.get(url).text == "Done"
        assert "Refresh" not in client.get(url)


@pytest.mark.urls("shop.urls")
def test_the_progress_bar_shows_only_the_tenants_own_runs(recipes, client):
    with tenant("acme"):
        url = client.post("/exports/").url

    assert client.get(url).status_code == 404
    with tenant("globex"):
        for wrong in (url, "/exports/nonsense/", f"/exports/{uuid4()}/"):
            assert client.get(wrong).status_code == 404


def test_an_async_view_enqueues_an_async_task(rf, admin_user):
    with files_of("tasks/writing.md"):
        response = async_to_sync(sys.modules["shop.counting"].start_count)(rf.post("/"))
        drain()

    assert runs.get(json.loads(response.content)["id"]).result == 1


def test_the_settings_of_the_checklist_answer_the_deployment_checks():
    def warnings():
        found = {message.id for message in run_checks(include_deployment_checks=True)}
        return found & {"tenantfair.W009", "tenantfair.W010"}

    assert len(warnings()) == 2
    with files_of("running/checklist.md"):
        assert not warnings()
