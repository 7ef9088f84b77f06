"""A worker claims only what it can start at once, and says why a process cannot be had."""

import os
import signal
from pathlib import Path

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_interpreters import where
from tests.long.processes.test_processes_supervisor import free_port
from tests.long.processes.test_successors import hold, outgrow


@pytest.fixture
def stage(make_stage, monkeypatch):
    monkeypatch.setenv("PROCESS_HOLDS", "nothing")
    stage = make_stage(CONCURRENCY=2, LEASE_SECONDS=600)
    stage.settings = "tests.long.processes.unforkable"
    return stage


@pytest.fixture
def port(monkeypatch):
    monkeypatch.setenv("PROCESS_PORT", str(free_port()))


@pytest.mark.parametrize("flag", ["--batch", "--preload"])
def test_a_pool_that_never_starts_a_process_claims_nothing_and_exits_with_the_remedy(stage, port, flag):
    (run_id,) = stage.enqueue("quick")

    worker = stage.start_worker("--pool=processes", "--concurrency=1", flag)

    assert worker.exit_code() == 78
    assert "process_kind()" in worker.said().splitlines()[-1]
    assert stage.run(run_id)["worker_ids"] == []


def test_a_pool_that_has_lost_its_processes_is_unhealthy_and_claims_nothing_until_it_recovers(
    stage, tmp_path
):
    health, broken = tmp_path / "health", Path(f"{stage.ledger.path}.broken")
    worker = stage.start_worker("--pool=processes", "--concurrency=1", f"--health-file={health}")
    pid = where(stage)["pid"]
    broken.touch()
    os.kill(pid, signal.SIGKILL)

    def after_another_failure():
        health.unlink(missing_ok=True)
        before = worker.said().count("cannot be started")
        until(lambda: worker.said().count("cannot be started") > before, "a start fails")

    after_another_failure()
    (run_id,) = stage.enqueue("quick")
    after_another_failure()
    until(lambda: after_another_failure() or not health.exists(), "the health file is left alone")
    assert stage.run(run_id)["worker_ids"] == []

    broken.unlink()
    stage.until_completed(run_id)
    until(health.exists, "it is healthy again")


def test_a_project_that_opens_its_port_by_the_kind_of_process_recovers_from_a_crash(stage, port, monkeypatch):
    monkeypatch.setenv("PROCESS_SKIPS", "task settler")
    stage.start_worker()
    run_id, gate, pid = hold(stage)

    os.kill(pid, signal.SIGKILL)

    stage.until_started(run_id, times=2)
    gate.open()
    stage.until_completed(run_id)
    kinds = [line["kind"] for line in stage.ledger.events("loaded")]
    assert kinds == [None, "worker", "settler", "worker", "task"]


def test_a_successor_that_finds_the_port_taken_starts_once_it_is_free(stage, port):
    worker = stage.start_worker("--max-rss=150M", "--reserve=0")
    _, gate, _ = hold(stage)
    outgrow(stage, worker)
    worker.until_said("Address already in use")

    gate.open()

    stage.until_completed(*stage.enqueue("quick"))
    worker.until_said("If the project opens a port")


@pytest.mark.parametrize(("flags", "times"), [([], 1), (["--preload"], 0)])
def test_a_worker_that_replaces_processes_often_advises_preloading_once(stage, flags, times):
    stage.enqueue("quick", count=6)

    worker = stage.start_worker("--pool=processes", "--max-tasks=1", "--batch", *flags)

    assert (worker.exit_code(), stage.statuses()) == (0, {"completed": 6})
    assert worker.said().count("--preload would fork") == times
