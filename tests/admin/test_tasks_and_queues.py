"""The pages of tasks and queues add up a bounded number of the visible runs, and pause one by a button."""

import re
from contextlib import nullcontext
from datetime import timedelta

import pytest
from django.db import connection
from django.db.models.functions import Now
from django.test.utils import CaptureQueriesContext
from django.utils.html import strip_tags

from tenantfair import policy
from tenantfair.admin.runs import listing
from tenantfair.db.plans import index_scans_only, without_sorts
from tenantfair.models import AuditEntry, Run
from tenantfair.monitoring import backlog, breakdown
from tests.admin.test_every_page import PAGES, serve
from tests.support.admin_pages import (
    messages_of,
    most_rows_read,
    page_of,
    person,
    run_url,
    runs_url,
    versions_at,
)
from tests.support.factories import LONG_AGO, claim, policy_in_force, run_in, worker_status
from tests.support.monitoring.figures import add_runs, take_a_pass

pytestmark = pytest.mark.django_db

TASKS, QUEUES = "/admin/tenantfair/task/", "/admin/tenantfair/queue/"
VIEW = ("view_task", "view_queue", "view_run")


@pytest.fixture(autouse=True)
def _policy():
    policy_in_force()


def ended(status, seconds, task="shop.slow", **columns):
    started = LONG_AGO - timedelta(seconds=seconds)
    return run_in(status, task_path=task, last_attempted_at=started, finished_at=LONG_AGO, **columns)


def flood(number, **columns):
    values = {"tenant_id": "acme", "task_path": "a.b", "wake_at": LONG_AGO} | columns
    Run.objects.bulk_create(Run(**values) for _ in range(number))
    connection.cursor().execute("SELECT tenantfair_fold()")


def table(response):
    """Return the text of each cell, by the name of its row and the label of its column."""
    return {
        row.pause.name: {str(label): strip_tags(str(cell)) for label, cell in cells}
        for row, cells in response.context["rows"]
    }


def test_the_list_and_a_tasks_page_show_the_same_counts_failure_rate_and_duration():
    for status, seconds in [("completed", 20), ("completed", 30), ("completed", 40), ("failed", 30)]:
        ended(status, seconds)
    ended("cancelled", 9000)
    ended("completed", 0.25, task="celery:shop.fast")
    run_in("queued", task_path="shop.slow", failures=1)
    run_in("scheduled", task_path="shop.slow")
    run_in("claimed", task_path="shop.slow")
    client = person(*VIEW)

    listed = table(client.get(TASKS))
    one = client.get(TASKS, {"task": "shop.slow"})

    counts = {"running": "1", "due": "0", "scheduled": "1", "retrying": "1", "completed": "3", "failed": "1"}
    assert listed["shop.slow"] == counts | {"failure rate": "25 %", "mean duration": "30 s"}
    assert listed["celery:shop.fast"]["mean duration"] == "250 ms"
    tiles = {tile.label: tile.value for tiles in one.context["tile_rows"] for tile in tiles}
    assert tiles.items() >= (listed["shop.slow"] | {"longest duration": "40 s", "cancelled": "1"}).items()
    assert "/admin/tenantfair/run/?state=failed&task=shop.slow" in page_of(one).links


def test_the_list_is_searched_sorted_and_cut(monkeypatch):
    for module in ("tenantfair.admin.base.breakdown", "tenantfair.admin.tasks"):
        monkeypatch.setattr(f"{module}.LISTED", 1)
    ended("completed", 1, task="a.often")
    ended("completed", 1, task="a.often")
    ended("completed", 99, task="a.slow")
    ended("failed", 1, task="b.failing")
    client = person(*VIEW)

    def first(**query):
        (name,) = table(client.get(TASKS, query))
        return name

    assert [first(), first(o="duration"), first(o="failures")] == ["a.often", "a.slow", "b.failing"]
    assert first(q=" SLO") == "a.slow"
    assert "1 of 3 are listed." in client.get(TASKS).text


def test_a_queue_has_its_depth_wait_and_workers_even_behind_a_flood(monkeypatch):
    monkeypatch.setattr(breakdown, "WINDOW", 10)
    flood(12)
    flood(3, queue_name="mail", wake_at=Now() - timedelta(hours=2, seconds=1))
    worker_status(queues=["default", "idle"], seen_at=Now() + timedelta(hours=1))

    queues = table(person(*VIEW).get(QUEUES))

    assert {name: (row["due"], row["workers"], row["threads"]) for name, row in queues.items()} == {
        "default": ("12+", "1", "4"),
        "mail": ("3+", "0", "0"),
        "idle": ("0+", "1", "4"),
    }
    assert queues["mail"]["oldest wait"].startswith("no worker 2 h")


@pytest.mark.parametrize("limited", [[], ["run", "partition"]])
@pytest.mark.parametrize("analyzed_after", range(3))
def test_no_statement_reads_more_runs_than_the_window(monkeypatch, settings, limited, analyzed_after):
    # The dead rows and the statistics of earlier tests must not decide which index looks cheapest.
    connection.cursor().execute("TRUNCATE tenantfair_run")
    serve(settings, PAGES, limited)
    monkeypatch.setattr(breakdown, "WINDOW", 20)
    finished = {"wake_at": None, "status": "completed", "finished_at": LONG_AGO}
    for number, columns in enumerate([finished, {}, {"wake_at": Now() + timedelta(days=1)}]):
        flood(300, **columns)
        if number == analyzed_after:
            connection.cursor().execute("ANALYZE tenantfair_run")
    client = person(*VIEW)

    with CaptureQueriesContext(connection) as queries:
        assert "lower bound" in client.get(TASKS).text

    reads = [each["sql"] for each in queries if "GROUP BY" in each["sql"]]
    with index_scans_only("default"), nullcontext() if limited else without_sorts("default"):
        assert max(map(most_rows_read, reads)) == 20


@pytest.mark.parametrize(("address", "column"), [(TASKS, "paused_tasks"), (QUEUES, "paused_queues")])
def test_the_button_pauses_and_resumes_for_those_who_may_change_the_policy(address, column):
    viewer, operator = person(*VIEW, name="viewer"), person(*VIEW, "change_policy")
    run_in("queued", task_path="a.b", queue_name="a.b")
    fields = {"name": "a.b", "expected_version": 0}
    assert viewer.post(address, fields | {"_pause": ""}).status_code == 403
    assert [operator.post(address, fields | bad).status_code for bad in ({"name": "", "_pause": ""}, {})] == [
        400
    ] * 2

    paused = operator.post(address, fields | {"_pause": ""}, follow=True)

    assert getattr(policy.get_default(), column) == ("a.b",)
    assert AuditEntry.objects.latest("id").actor == "staff"
    assert 'name="_resume"' in paused.text
    assert 'name="_resume"' not in viewer.get(address).text
    assert messages_of(
        operator.post(address, fields | {"_resume": ""} | versions_at(operator, address), follow=True)
    ) == ['"a.b": not paused.']
    assert getattr(policy.get_default(), column) == ()


@pytest.mark.parametrize("address", [TASKS, QUEUES])
def test_limited_staff_see_their_own_figures_and_cannot_pause(settings, address):
    serve(settings, PAGES, ["run", "partition"])
    flood(2, queue_name="a.b")
    flood(5, tenant_id="rival", queue_name="a.b")
    flood(1, tenant_id="rival", queue_name="secret", task_path="secret")
    client = person(*VIEW, "change_policy")

    assert {name: row["due"] for name, row in table(client.get(address)).items()} == {"a.b": "2"}
    assert client.post(address, {"_pause": "", "name": "a.b"}).status_code == 403


def test_a_queue_without_runs_can_be_paused_and_a_misspelt_one_gets_a_warning(admin_client):
    fields = page_of(admin_client.get(QUEUES, {"q": "mial"})).fields

    said = messages_of(admin_client.post(QUEUES, fields | {"_pause": ""}, follow=True))

    assert 'No backend in TASKS has the queue "mial"' in said[1]
    assert policy.get_default().paused_queues == ("mial",)


def test_a_held_run_is_counted_on_its_tasks_page_and_explained_on_its_own(django_capture_on_commit_callbacks):
    run = run_in("queued", task_path="a.b")
    with django_capture_on_commit_callbacks(execute=True):
        policy.pause_task("a.b")
    client = person(*VIEW)

    assert client.get(TASKS, {"task": "a.b"}).context["tile_rows"][0][0][:2] == ("held by the pause", "1")
    text = page_of(client.get(run_url(run.pk))).text
    assert "The run's task is paused." in text
    assert not re.search(r"9000-\d\d-\d\d ", text)


def test_a_queues_limit_is_set_shown_and_removed(admin_client):
    url = f"{QUEUES}?limit=llm"
    for bad in ({"cap": "0"}, {"rate": "fast"}, {"burst": "2"}):
        assert (
            admin_client.post(url, bad | versions_at(admin_client, url)).context["form"].errors.keys()
            == bad.keys()
        )
    assert policy.get_default().queue_limits == {}

    response = admin_client.post(
        url, {"cap": "20", "rate": "500 per minute"} | versions_at(admin_client, url), follow=True
    )
    assert table(response)["llm"]["limit"] == "Cap 20, Rate 500/m"
    assert url in response.text
    assert "admin" in AuditEntry.objects.latest("pk").actor
    assert 'value="500/m"' in admin_client.get(url).text
    admin_client.post(url, {"cap": ""} | versions_at(admin_client, url))
    assert policy.get_default().queue_limits == {}


def test_a_limit_needs_the_right_to_change_the_policy():
    assert person(*VIEW).post(f"{QUEUES}?limit=llm", {"cap": "1"}).status_code == 403
    assert policy.get_default().queue_limits == {}


@pytest.fixture
def mail_behind_a_flood(monkeypatch):
    for module, name in ((breakdown, "WINDOW"), (listing, "WINDOW"), (backlog, "RUNS_PER_STEP")):
        monkeypatch.setattr(module, name, 10)
    flood(19)
    flood(3, task_path="shop.mail", queue_name="mail")


@pytest.mark.parametrize("is_in_the_middle", [False, True])
def test_a_flood_hides_no_task_with_due_runs(mail_behind_a_flood, admin_client, is_in_the_middle):
    if is_in_the_middle:
        flood(18)
        assert take_a_pass() == 5

    due = {name: row["due"] for name, row in table(admin_client.get(TASKS)).items()}

    assert due == (
        {"a.b": "~37", "shop.mail": "~3"} if is_in_the_middle else {"a.b": "10+", "shop.mail": "3+"}
    )
    for query in ("?state=due&queue=mail", "?state=due&task=shop.mail"):
        assert admin_client.get(runs_url(query)).context["cl"].result_count == 3


def test_limited_staff_learn_no_task_from_the_survey(mail_behind_a_flood, settings):
    serve(settings, PAGES, ["run", "partition"])
    flood(1, tenant_id="rival", task_path="secret")
    take_a_pass()
    client = person(*VIEW)

    assert "secret" not in client.get(TASKS).text
    assert client.get(runs_url("?state=due&task=secret")).context["cl"].result_count == 0


def test_a_flood_hides_no_task_with_failed_runs(monkeypatch, admin_client):
    monkeypatch.setattr(breakdown, "WINDOW", 10)
    for _ in range(2):
        ended("failed", 1, task="shop.nightly")
    flood(12, wake_at=None, status="failed", finished_at=Now())

    assert table(admin_client.get(TASKS, {"q": "nightly"}))["shop.nightly"]["failed"] == "2"


@pytest.mark.parametrize("state", ["poisoned", "waiting"])
def test_the_list_counts_a_task_whose_only_run_is_in_a_rare_state(state):
    run_in(state, task_path="shop.slow")

    response = person(*VIEW).get(TASKS)

    assert table(response)["shop.slow"][state] == "1"
    assert runs_url(f"?state={state}&task=shop.slow") in page_of(response).links


@pytest.mark.parametrize(("tenant_cap", "queue_cap"), [(1, None), (1, 9), (9, 1)])
def test_a_tenants_cap_does_not_read_as_the_queues(admin_client, tenant_cap, queue_cap):
    policy.put_override("acme", tenant_cap)
    policy.limit_queue("default", cap=queue_cap)
    add_runs("acme", 2)
    claim()

    text = page_of(admin_client.get("/admin/tenantfair/queue/")).text

    assert ("queue at its cap" if queue_cap == 1 else "one tenant: at its cap") in text


def test_newer_cancels_hide_no_failed_run(admin_client, monkeypatch):
    monkeypatch.setattr(breakdown, "WINDOW", 10)
    for _ in range(3):
        ended("failed", 1)
    flood(
        20, task_path="shop.slow", status="cancelled", wake_at=None, finished_at=LONG_AGO + timedelta(days=1)
    )

    row = table(admin_client.get(TASKS))["shop.slow"]

    assert (row["failed"], row["completed"]) == ("3", "0+")
