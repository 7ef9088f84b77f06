"""Isolation that no task asked for uses new interpreters, each of which serves one tenant."""

import json
import os
import signal

import pytest

from tenantfair.worker.task_processes.pool import _MOST_ISOLATED
from tests.long.processes.stage import until
from tests.long.processes.test_isolated_runs import children, first_error, until_gone


@pytest.fixture
def stage(make_stage, monkeypatch):
    """A stage on which the runs of acme and globex are isolated."""
    monkeypatch.setenv("PROCESS_HOLDS", "socket")
    stage = make_stage(LEASE_SECONDS=600, MAX_ATTEMPTS=1, DEFAULT_MAX_ACTIVE_RUNS=100)
    stage.settings = "tests.long.processes.unforkable"
    mark = json.dumps({"another.task": {"harm": "crashed", "until": 1e11}})
    for tenant in ("acme", "globex"):
        stage.query("INSERT INTO tenantfair_partition (scope_key, isolation) VALUES (%s, %s)", tenant, mark)
    return stage


def where(stage, tenant="acme", task="where"):
    (run_id,) = stage.enqueue(f"interpreter_tasks.{task}", tenant=tenant)
    stage.until_completed(run_id)
    return stage.run(run_id)["result"]


def exited(stage):
    return {line["pid"] for line in stage.ledger.events("exit")}


@pytest.mark.parametrize(
    ("held", "is_fork"),
    [
        ("nothing", True),
        ("thread", False),
        ("native thread", False),
        ("native thread until a fork", True),
        ("socket", False),
    ],
)
def test_only_a_task_that_asks_is_forked_and_only_if_the_setup_holds_nothing(
    stage, monkeypatch, held, is_fork
):
    monkeypatch.setenv("PROCESS_HOLDS", held)
    worker = stage.start_worker()

    assert not where(stage)["is_fork"]
    assert where(stage, task="where_apart")["is_fork"] is is_fork
    assert worker.said().count("--preload") == (not is_fork)


def test_preload_forks_whatever_the_setup_holds(stage):
    stage.start_worker("--preload")

    assert where(stage)["is_fork"]
    assert where(stage, task="where_apart")["is_fork"]


def test_an_interpreter_serves_one_tenant_and_exits_with_its_hooks(stage):
    worker = stage.start_worker()
    acme, globex, again = (where(stage, tenant)["pid"] for tenant in ("acme", "globex", "acme"))
    assert again == acme != globex

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 0
    until_gone([acme, globex])
    assert {acme, globex} <= exited(stage)


def test_a_task_that_asks_for_isolation_keeps_a_process_for_each_attempt(stage):
    stage.start_worker()

    assert where(stage, task="where_apart") != where(stage, task="where_apart")


@pytest.mark.parametrize(
    ("how", "error"), [("sleep", "TaskTimeout"), ("gil_asleep", "TaskTimeout"), ("segfault", "SIGSEGV")]
)
def test_an_interpreter_that_was_harmed_is_replaced(stage, how, error):
    stage.start_worker()
    first = where(stage)["pid"]
    (run_id,) = stage.enqueue("harmful_tasks.limited", how)

    assert error in first_error(stage, run_id)["traceback"]

    assert children(stage, run_id) == [first]
    assert (first in exited(stage)) == (how == "sleep")
    assert where(stage)["pid"] != first


def test_an_interpreter_that_dies_while_idle_costs_no_attempt(stage):
    stage.start_worker()
    os.kill(first := where(stage)["pid"], signal.SIGKILL)
    until(lambda: not os.path.exists(f"/proc/{first}"), "the worker notices")

    assert where(stage)["pid"] != first


def test_a_run_is_put_off_if_no_interpreter_can_start(stage, monkeypatch):
    monkeypatch.setenv("PROCESS_CANNOT_START", "1")
    stage.start_worker()
    (run_id,) = stage.enqueue("quick")

    until(lambda: stage.run(run_id)["claim_abandons"], "the run is put off")

    assert (stage.run(run_id)["failures"], stage.run(run_id)["poisoned_at"]) == (0, None)


def test_busy_and_idle_interpreters_end_with_a_killed_worker(stage):
    worker = stage.start_worker()
    idle = where(stage, "globex")["pid"]
    (busy,) = children(stage, *stage.enqueue("harmful_tasks.unlimited", "gil_asleep"))

    worker.signal(signal.SIGKILL)

    until_gone([idle, busy])


def test_one_tenants_flood_starts_few_interpreters_and_leaves_room_for_another(stage):
    stage.enqueue("hold", str(gate := stage.gate()), count=3 * _MOST_ISOLATED)
    stage.start_worker(f"--concurrency={4 * _MOST_ISOLATED}")
    until(lambda: len(stage.ledger.events("start")) >= _MOST_ISOLATED, "the flood starts")

    where(stage, "globex")

    gate.open()
    stage.until_all("completed")
    assert len({line["child"] for line in stage.ledger.events("start")}) == _MOST_ISOLATED
