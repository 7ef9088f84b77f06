"""Celery's worker signals, in a command whose processes come and go."""

import json
import os
import signal

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_celery import APP, noted, send

ONCE = ["worker_ready", "worker_shutting_down", "worker_shutdown"]
SET_UP = ["celeryd_init", "worker_init"]


@pytest.fixture
def stage(make_stage):
    return make_stage(POOL="threads", CELERY={"APP": APP})


def announced(stage):
    return [name for (name,) in noted(stage, "signal", "name") if name in ONCE]


def until_started(worker, times):
    until(lambda: worker.said().count(" started on ") == times, f"{times} workers have started")


@pytest.mark.parametrize(
    ("options", "workers"),
    [
        (["--pool=processes"], 1),
        (["--processes=2"], 2),
        # The first worker is replaced, and the second still has its task beside the third.
        (["--processes=1", "--max-tasks=1"], 3),
    ],
)
def test_a_command_announces_its_start_its_drain_and_its_end_once(stage, options, workers):
    gate = stage.gate()
    send(stage, "quiet.delay()", f"wait.delay({str(gate)!r})")
    worker = stage.start_worker("--concurrency=1", *options)
    until(lambda: noted(stage, "start"), "the task starts")
    until_started(worker, workers)
    assert announced(stage) == ONCE[:1]

    worker.signal(signal.SIGTERM)
    until(lambda: "worker_shutting_down" in announced(stage), "the drain is announced while the task runs")
    gate.open()

    assert (worker.exit_code(), announced(stage)) == (0, ONCE)


def test_the_successor_of_a_killed_worker_announces_only_the_end(stage):
    worker = stage.start_worker(f"--health-file={stage.folder / 'health'}")
    until((stage.folder / "health").exists, "the supervisor has the worker's report")
    os.kill(worker.worker_pid, signal.SIGKILL)
    until_started(worker, 2)

    worker.signal(signal.SIGTERM)

    assert (worker.exit_code(), announced(stage)) == (0, ONCE)


@pytest.mark.parametrize(
    ("conf", "options", "processes"),
    [
        ({"worker_max_tasks_per_child": 2}, [], 2),
        ({"worker_max_tasks_per_child": 2}, ["--preload"], 2),
        ({"worker_max_tasks_per_child": 2}, ["--max-tasks=4"], 1),
        ({"worker_max_memory_per_child": 1000}, [], 3),
        ({"worker_max_memory_per_child": 1_000_000}, [], 1),
    ],
)
def test_a_task_process_keeps_the_apps_limits_and_sends_a_childs_signals(
    stage, monkeypatch, conf, options, processes
):
    monkeypatch.setenv("PROCESS_CELERY", json.dumps(conf))
    send(stage, *["quiet.delay()"] * 3)

    assert stage.start_worker("--pool=processes", "--concurrency=1", "--batch", *options).exit_code() == 0

    sent = noted(stage, "signal", "name", "pid", "is_child")
    of_children = [
        [name for name, pid, _ in sent if (pid,) == each] for each in set(noted(stage, "quiet", "pid"))
    ]
    assert of_children == [[*SET_UP, "worker_process_init", "worker_process_shutdown"]] * processes
    assert [name for name, _, is_child in sent if not is_child] == [*SET_UP, *ONCE]


def test_the_end_is_announced_after_the_last_task_of_the_reserve(stage):
    stage.tenantfair |= {"RESERVE_PROCESS": True, "CONCURRENCY": 4}
    first, last = stage.gate(), stage.gate()
    stage.enqueue("hold", str(first), count=2)
    worker = stage.start_worker()
    until(lambda: len(stage.ledger.events("start")) == 2, "the lender is full")
    worker.until_said("reserved thread")
    stage.until_started(*stage.enqueue("hold", str(last), tenant="quiet"))

    worker.signal(signal.SIGTERM)
    first.open()
    beats = "SELECT max(seen_at) FROM tenantfair_workerstatus HAVING count(*) = 1"
    seen = until(lambda: stage.query(beats), "the lender has drained")
    until(lambda: stage.query(beats) != seen, "the reserve reports again")
    assert announced(stage) == ONCE[:2]
    last.open()

    assert (worker.exit_code(), announced(stage)) == (0, ONCE)


def test_a_batch_stays_healthy_while_its_first_worker_waits_for_another(stage):
    gates, health = [stage.gate(), stage.gate()], stage.folder / "healthy"
    send(stage, *(f"wait.delay({str(gate)!r})" for gate in gates))
    options = "--batch", "--processes=2", "--concurrency=1", "--worker-id=w", f"--health-file={health}"
    worker = stage.start_worker(*options)
    until(lambda: len(stage.ledger.events("start")) == 2, "both workers are busy")
    of_first = str(stage.query("SELECT * FROM tenantfair_run WHERE strpos(worker_ids::text, 'w-1') > 0"))
    last, first = sorted(gates, key=lambda gate: str(gate) in of_first)

    first.open()
    until(lambda: len(stage.query("SELECT 1 FROM tenantfair_workerstatus")) == 1, "the first has ended")
    for _ in range(3):
        health.unlink(missing_ok=True)
        until(health.exists, "the file is touched")
    last.open()

    assert (worker.exit_code(), announced(stage)[-1]) == (0, "worker_shutdown")
