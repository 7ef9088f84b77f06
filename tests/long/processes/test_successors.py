"""A process that claims no more finishes its long tasks beside a successor."""

import signal

import pytest

from tests.long.processes.stage import is_running, until
from tests.long.processes.test_processes_supervisor import counter, free_port


@pytest.fixture
def stage(make_stage):
    return make_stage(STOP_GRACE=1, LEASE_SECONDS=600, DEFAULT_MAX_ACTIVE_RUNS=10)


def hold(stage):
    """Return a run that has started, its gate, and the id of its worker."""
    (run_id,) = stage.enqueue("hold", str(gate := stage.gate()))
    return run_id, gate, stage.until_started(run_id)[0]["pid"]


def outgrow(stage, worker):
    """Make the process that claims exceed its memory limit."""
    before = worker.said().count("more than its limit")
    stage.enqueue("limited_tasks.grow", 150)
    until(lambda: worker.said().count("more than its limit") > before, "the worker claims no more")


def test_a_long_run_in_each_of_several_generations_holds_up_no_other(stage):
    stage.start_worker("--processes=1", "--max-tasks=1")

    held = [hold(stage) for _ in range(3)]

    assert len({pid for _, _, pid in held}) == 3
    for _, gate, _ in held:
        gate.open()
    stage.until_all("completed")


def test_health_metrics_and_signals_go_on_through_a_succession(stage, tmp_path):
    health, port = tmp_path / "health", free_port()
    worker = stage.start_worker("--max-rss=150M", f"--health-file={health}", f"--metrics-port={port}")
    first, first_gate, _ = hold(stage)
    outgrow(stage, worker)

    second, second_gate, successor = hold(stage)

    assert successor != worker.worker_pid
    assert counter(port, 'tenantfair_task_outcomes_total{outcome="completed"}') == 1
    first_gate.open()
    until(lambda: not is_running(worker.worker_pid), "the first worker ends")
    health.unlink()
    until(health.exists, "the health file is touched")
    worker.signal(signal.SIGTERM)
    worker.until_said(" drains")
    second_gate.open()
    assert worker.exit_code() == 0
    assert not is_running(successor)
    assert [len(stage.until_started(run_id)) for run_id in (first, second)] == [1, 1]
    assert set(stage.statuses()) == {"completed"}


def test_a_signal_drains_a_lone_worker_and_its_successor(stage):
    worker = stage.start_worker("--max-rss=150M", "--drain-timeout=1")
    first, _, _ = hold(stage)
    outgrow(stage, worker)
    second, _, successor = hold(stage)

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 75
    assert not is_running(successor)
    for run in map(stage.run, (first, second)):
        assert (run["claim_token"], run["claim_attempts"]) == (None, 0)


def test_max_tasks_counts_on_in_the_successor_of_a_lone_worker(stage):
    worker = stage.start_worker("--max-rss=150M", "--max-tasks=4")
    _, gate, _ = hold(stage)
    outgrow(stage, worker)
    quick = stage.enqueue("quick", count=3)
    stage.until_completed(*quick[:2])

    gate.open()

    assert worker.exit_code() == 0
    assert stage.statuses() == {"completed": 4, "running": 1}


@pytest.mark.parametrize("options", [(), ("--processes=1",)], ids=["lone", "supervised"])
def test_orderly_stops_use_up_no_attempts(make_stage, options):
    stage = make_stage(MAX_ATTEMPTS=1, LEASE_SECONDS=600, DRAIN_TIMEOUT=0)
    (run_id,) = stage.enqueue("hold", str(gate := stage.gate()))

    for times in (1, 2):
        worker = stage.start_worker(*options)
        stage.until_started(run_id, times=times)
        worker.signal(signal.SIGTERM)
        assert worker.exit_code() == 75

    stage.start_worker()
    gate.open()
    stage.until_completed(run_id)
    assert [line["child"] for line in stage.until_started(run_id)] == [None] * 3
