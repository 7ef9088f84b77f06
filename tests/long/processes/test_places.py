"""A task behaves the same in a thread, on the event loop, and in each kind of task process."""

import json
import signal

import pytest

from tests.long.processes.stage import until

# The worker's flags for each place.
PLACES = {
    "thread": [],
    "event loop": ["--event-loop"],
    "pool": ["--pool=processes"],
    "preloaded pool": ["--pool=processes", "--preload"],
    "isolated tenant": [],
    "single use": [],
}
RELEASED_TASK = """
import shop_models
from tests.long.processes.place_tasks import placed

@placed()
async def releases(context):
    return [{release!r}, shop_models.RELEASE]
"""


@pytest.fixture(params=PLACES)
def place(request, monkeypatch):
    monkeypatch.setenv("PROCESS_PLACE", request.param)
    return request.param


@pytest.fixture
def stage(make_stage, place):
    stage = make_stage(CONCURRENCY=1, LEASE_SECONDS=6)
    stage.settings = "tests.long.processes.traced"
    deploy(stage, "old")
    if place == "isolated tenant":
        mark = json.dumps({"another.task": {"harm": "crashed", "until": 1e11}})
        stage.query("INSERT INTO tenantfair_partition (scope_key, isolation) VALUES ('acme', %s)", mark)
    stage.start_worker("--drain-timeout=0", *PLACES[place])
    return stage


def deploy(stage, release):
    (stage.folder / "shop_models.py").write_text(f"RELEASE = {release!r}")
    (stage.folder / "shop_tasks.py").write_text(RELEASED_TASK.format(release=release))


def finished(stage, run_id):
    until(lambda: stage.run(run_id)["finished_at"], "the run finishes")
    return stage.run(run_id)


def lines(stage, event, run_id):
    return [line for line in stage.ledger.events(event) if line["run"] == run_id]


def test_results_errors_logs_spans_and_signals_arrive_once(stage, place):
    good, bad = (stage.enqueue(f"place_tasks.{task}")[0] for task in ("describe", "fail"))

    assert finished(stage, good)["result"] == {
        "tenant": "acme",
        "is_apart": place not in ("thread", "event loop"),
    }
    assert [each["exception_class_path"] for each in finished(stage, bad)["errors"]] == [
        "builtins.LookupError"
    ]
    said = stage.workers[0].said()
    assert (said.count(f"{good} has logged"), said.count(f"LookupError: {bad} has no invoice")) == (1, 1)
    assert [line["status"] for line in lines(stage, "signal", good)] == ["RUNNING", "SUCCESSFUL"]
    assert [line["status"] for line in lines(stage, "signal", bad)] == ["RUNNING", "FAILED"]
    (span,) = lines(stage, "span", good)
    assert [each["name"] for each in stage.ledger.events("span") if each["parent"] == span["id"]] == [
        "inside"
    ]


def test_the_time_limit_of_a_call_stops_a_task_that_has_none(stage):
    call = "wait.using(tenant='acme', timeout=1, retry_limit=0)"
    stage.manage("shell", "-c", f"from tests.long.processes.place_tasks import wait; {call}.enqueue()")
    (run,) = stage.query("SELECT run_id::text FROM tenantfair_run")

    (error,) = finished(stage, run["run_id"])["errors"]
    assert error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"


def test_finally_runs_at_a_time_limit_a_cancel_and_a_drain(stage):
    (late,) = stage.enqueue("place_tasks.overrun")
    assert finished(stage, late)["errors"][0]["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"

    (cancelled,) = stage.enqueue("place_tasks.wait")
    progress = "SELECT done, total FROM tenantfair_progress WHERE run_id = %s::uuid"
    assert until(lambda: stage.query(progress, cancelled), "progress arrives") == [{"done": 3, "total": 10}]
    stage.manage("shell", "-c", f"from tenantfair import runs; runs.cancel('{cancelled}')")

    (drained,) = stage.enqueue("place_tasks.wait")
    stage.until_started(drained)
    stage.workers[0].signal(signal.SIGTERM)

    assert stage.workers[0].exit_code() == 75
    assert [len(lines(stage, "end", run_id)) for run_id in (late, cancelled, drained)] == [1, 1, 1]
    run = stage.run(drained)
    assert (run["claim_token"], run["claim_attempts"], run["errors"]) == (None, 0, [])


def test_a_task_sees_one_release_after_its_files_are_replaced(stage):
    def releases():
        (row,) = stage.query(
            "INSERT INTO tenantfair_run (run_id, tenant_id, task_path, wake_at)"
            " VALUES (gen_random_uuid(), 'acme', 'shop_tasks.releases', now()) RETURNING run_id::text"
        )
        return finished(stage, row["run_id"])["result"]

    assert releases() == ["old", "old"]

    deploy(stage, "newer")

    assert releases() in (["old", "old"], ["newer", "newer"])
