"""A task that has been moved or renamed is still one task: each selection finds the runs of both paths."""

import sys
from io import StringIO

import pytest
from django.contrib import admin
from django.core.management import call_command
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from tenantfair import policy, runs, task, testing
from tenantfair.admin.base.databases import admin_url
from tenantfair.admin.base.links import runs_query
from tenantfair.exceptions import DatabasesUnavailable
from tenantfair.models import Batch, Run
from tests.support.admin_pages import page_of, runs_url
from tests.support.db.many_databases import down
from tests.support.factories import STATES, policy_in_force, run_in
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db


@task
def remind(*args):
    return None


NEW, MOVED, RENAMED = remind.module_path, "shop_before.remind", "shop_before.nudge"
OTHERS = [echo.module_path, "shop_before.gone", "celery:shop_before.remind"]


@pytest.fixture(autouse=True)
def _former_module(tmp_path, monkeypatch, db):
    """The module that the task has left. Nothing has imported it, as in a web process."""
    (tmp_path / "shop_before.py").write_text(f"from {__name__} import remind\nnudge = remind\n")
    monkeypatch.syspath_prepend(tmp_path)
    policy_in_force()
    yield
    sys.modules.pop("shop_before", None)


def stock(state, paths=(NEW, MOVED, RENAMED, *OTHERS)):
    for path in paths:
        run_in(state, task_path=path)


def paths_in(status):
    return set(Run.objects.filter(status=status).values_list("task_path", flat=True))


@pytest.mark.parametrize("named", [remind, NEW, MOVED], ids=["task", "present", "former"])
@pytest.mark.parametrize(
    ("act", "state", "status"),
    [(runs.cancel_many, "scheduled", "cancelled"), (runs.retry_many, "failed", "running")],
    ids=["cancel", "retry"],
)
def test_a_bulk_action_finds_the_runs_of_every_path(act, state, status, named):
    stock(state)
    run_in(state, task_path=MOVED, tenant_id="globex")

    assert act(tenant_id="acme", task=named, dry_run=True).changed == 3
    assert act(tenant_id="acme", task=named).changed == 3
    assert paths_in(status) == {NEW, MOVED, RENAMED}


def test_a_reminder_under_the_former_path_is_replaced_by_its_key():
    for key in ("moved", "kept"):
        run_in("scheduled", task_path=MOVED, unique_key=key)

    with transaction.atomic():
        runs.cancel_many(tenant_id="acme", task=remind, unique_key="moved")
        runs.enqueue(remind, tenant_id="acme", unique_key="moved")

    unfinished = Run.objects.filter(finished_at=None).values_list("unique_key", "task_path")
    assert dict(unfinished) == {"kept": MOVED, "moved": NEW}
    assert len(unfinished) == 2


@pytest.mark.parametrize(
    ("name", "paths"),
    [
        (NEW, [RENAMED]),
        (MOVED, [NEW]),
        ("remind", [RENAMED]),
        ("remind", [NEW, MOVED]),
        ("nudge", [NEW, RENAMED]),
    ],
)
def test_a_command_takes_any_name_of_the_task_and_says_what_it_selects(name, paths):
    stock("queued", [*paths, echo.module_path])

    call_command(
        "tenantfair_cancel", "--task", name, "--noinput", stdout=StringIO(), stderr=(said := StringIO())
    )

    assert paths_in("cancelled") == set(paths)
    assert all(f"{path} (1)" in said.getvalue() for path in paths)
    assert "Warning" not in said.getvalue()


@pytest.mark.parametrize("state", sorted({*STATES} - {"completed", "cancelled"}))
def test_a_pause_covers_the_former_path_of_any_run_that_may_yet_start(state):
    stock(state, [MOVED, *OTHERS])
    stock("completed", [RENAMED])

    assert set(policy.pause_task(remind).paused_tasks) == {NEW, MOVED}
    assert policy.resume_task(remind).paused_tasks == ()


def test_no_run_of_a_paused_task_starts_under_its_former_path():
    stock("queued", [NEW, MOVED, echo.module_path])

    policy.pause_task(remind)
    testing.drain()
    assert paths_in("completed") == {echo.module_path}

    policy.resume_task(remind)
    testing.drain()
    assert paths_in("running") == set()


@pytest.mark.parametrize("column", ["stages", "on_failure", "on_end"])
def test_a_pause_covers_the_former_path_of_a_run_that_is_yet_to_be_inserted(column):
    later = runs.NewRun.of(remind)
    runs.enqueue_batch([runs.NewRun.of(echo)], then=[later], on_failure=later, tenant_id="acme")
    if column == "on_end":
        Run.objects.update(on_end={"task_path": MOVED})
    else:
        with connection.cursor() as cursor:
            rewritten = f"replace({column}::text, %s, %s)::jsonb"
            cursor.execute(f"UPDATE {Batch._meta.db_table} SET {column} = {rewritten}", [NEW, MOVED])

    assert set(policy.pause_task(remind).paused_tasks) == {NEW, MOVED}


def test_a_pause_finds_former_paths_on_each_database_and_needs_none_that_is_down(east):
    Run.objects.using(east).create(tenant_id="eve", task_path=MOVED, status="waiting", wake_at=None)
    assert set(policy.pause_task(remind).paused_tasks) == {NEW, MOVED}
    policy.resume_task(remind)

    with down(east), pytest.raises(DatabasesUnavailable):
        policy.pause_task(remind)
    assert policy.get_default(using="default").paused_tasks == (NEW,)


def test_the_admin_looks_for_former_paths_before_it_holds_up_the_claims(admin_client):
    stock("scheduled", [MOVED])
    url = admin_url(admin.site, "tenantfair_task_changelist")

    with CaptureQueriesContext(connection) as queries:
        admin_client.post(url, {"name": NEW, "_pause": "", "expected_version": 0})

    assert set(policy.get_default().paused_tasks) == {NEW, MOVED}
    sent = [query["sql"] for query in queries]
    (read,) = (number for number, sql in enumerate(sent) if "jsonb_path_query" in sql)
    assert read < min(number for number, sql in enumerate(sent) if "FOR NO KEY UPDATE" in sql)


def test_a_test_finds_the_runs_of_every_path():
    stock("queued")

    assert [run.task_path for run in testing.enqueued(remind)] == [NEW, MOVED, RENAMED]


def listed(client, **filters):
    found = client.get(runs_url("?" + runs_query(**filters))).context["cl"].result_list
    return sorted(run.task_path for run in found)


@pytest.mark.parametrize("state", ["scheduled", "failed", "completed"])
def test_the_admin_lists_the_runs_of_every_path(admin_client, state):
    stock(state, [NEW, MOVED, RENAMED, echo.module_path])
    renamed = Run.objects.get(task_path=RENAMED)

    for filters in ({"task": NEW}, {"task": "remind"}, {"task": NEW, "state": state}):
        assert listed(admin_client, **filters) == sorted([NEW, MOVED, RENAMED])
    assert listed(admin_client, task=NEW, q=str(renamed.run_id)) == [RENAMED]
    assert listed(admin_client, task=MOVED) == [MOVED]


def test_the_admin_imports_no_path_that_is_only_typed(admin_client):
    stock("failed", [NEW])

    assert listed(admin_client, task=MOVED) == []
    assert "shop_before" not in sys.modules


@pytest.mark.parametrize(
    ("action", "state", "status"), [("cancel", "scheduled", "cancelled"), ("retry", "failed", "running")]
)
def test_the_admin_acts_on_the_runs_of_every_path(admin_client, action, state, status):
    stock(state)
    url = admin_url(admin.site, f"tenantfair_run_{action}_matching", query=runs_query(task=NEW))

    admin_client.post(url, page_of(admin_client.get(url)).fields)

    assert paths_in(status) == {NEW, MOVED, RENAMED}
