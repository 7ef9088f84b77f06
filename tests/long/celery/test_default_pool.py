"""Without flags, a Celery project's task processes are forks, and keep tenants' thread-locals apart."""

import signal

import psutil
import pytest

from tests.long.processes.stage import is_running, until
from tests.long.processes.test_celery import APP, noted, send


@pytest.fixture
def stage(make_stage):
    stage = make_stage(CELERY={"APP": APP}, CONCURRENCY=2, RESERVE=0)
    stage.settings = "tests.long.celery.forks"
    return stage


def run(stage, task, tenant="acme"):
    (row,) = stage.query(
        "INSERT INTO tenantfair_run (run_id, tenant_id, task_path, wake_at, retry_limit)"
        " VALUES (gen_random_uuid(), %s, %s, now(), 0) RETURNING run_id::text",
        tenant,
        f"tests.long.celery.native_tasks.{task}",
    )
    until(lambda: stage.run(row["run_id"])["finished_at"], "the run ends")
    return stage.run(row["run_id"])


def loads_for_a_task(stage, *flags):
    """Return how often a command loads the project for one task, and what it says."""
    send(stage, "quiet.delay()")
    before = len(noted(stage, "loaded"))
    worker = stage.start_worker("--concurrency=1", "--batch", *flags)
    assert (worker.exit_code(), noted(stage, "quiet", "is_child")) == (0, [(True,)])
    return len(noted(stage, "loaded")) - before, worker.said()


def test_only_the_command_and_its_worker_load_the_project(stage):
    loads, said = loads_for_a_task(stage)

    assert (loads, "--preload" in said) == (2, False)


@pytest.mark.parametrize(
    ("held", "cause"),
    [
        ("thread", "starts the thread 'exporter'"),
        ("socket", "leaves a socket open"),
        ("file", "forks.py open"),
    ],
)
def test_a_project_that_cannot_be_forked_is_told_why_once(stage, monkeypatch, held, cause):
    monkeypatch.setenv("PROCESS_HOLDS", held)

    loads, said = loads_for_a_task(stage)

    assert (loads, said.count(cause), said.count("--preload")) == (3, 1, 1)


def test_preload_forks_such_a_project_anyway(stage, monkeypatch):
    monkeypatch.setenv("PROCESS_HOLDS", "socket")
    send(stage, "quiet.delay()")

    worker = stage.start_worker("--preload", "--batch")

    assert (worker.exit_code(), "--preload" in worker.said()) == (0, False)
    assert not set(noted(stage, "quiet", "pid")) & set(noted(stage, "loaded", "pid"))


@pytest.mark.parametrize(("held", "while_loading"), [("nothing", None), ("its kind", "task")])
def test_a_task_process_knows_its_kind_also_while_it_loads(stage, monkeypatch, held, while_loading):
    monkeypatch.setenv("PROCESS_HOLDS", held)
    stage.start_worker()

    assert run(stage, "kinds")["result"] == ["task", while_loading]


def test_no_fork_outlives_a_killed_command(stage):
    worker = stage.start_worker()
    run(stage, "upload")
    family = [each.pid for each in psutil.Process(worker.pid).children(recursive=True)]

    worker.signal(signal.SIGKILL)

    until(lambda: not any(map(is_running, family)), "all its processes end")


def test_a_task_of_django_tasks_sees_no_other_tenants_thread_locals(stage):
    stage.start_worker("--concurrency=1")
    tenants = ["acme", "globex", "initech"]

    assert [run(stage, "upload", tenant)["result"] for tenant in tenants] == tenants


def test_such_a_task_that_sleeps_past_its_limit_ends_with_its_process(stage):
    stage.start_worker("--concurrency=1")

    (error,) = run(stage, "oversleep")["errors"]

    assert error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"
    assert run(stage, "upload", "globex")["result"] == "globex"


def test_the_threads_of_such_a_task_are_no_daemons(stage):
    stage.start_worker("--concurrency=1")

    assert run(stage, "starts_daemons")["result"] is False
