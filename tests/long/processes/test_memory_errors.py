"""A worker whose own code runs out of memory is replaced, and no run stays behind."""

import sys

import pytest

from tests.long.processes.stage import until


@pytest.fixture
def stage(make_stage):
    return make_stage(LEASE_SECONDS=600, DEFAULT_MAX_ACTIVE_RUNS=10, CONCURRENCY=20)


def test_a_task_thread_that_dies_has_its_worker_replaced_and_all_runs_started_again(stage):
    worker = stage.start_worker()
    (neighbour,) = stage.enqueue("hold", str(gate := stage.gate()), tenant="other")
    stage.until_started(neighbour)

    stage.enqueue("greedy_tasks.leave_no_memory_for_the_outcome")

    stage.until_started(neighbour, times=2)
    gate.open()
    stage.until_all("completed")
    assert "A thread of the worker has died" in worker.said()
    assert worker.process.poll() is None


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces a limit on the address space")
@pytest.mark.parametrize("again", range(3))
def test_six_greedy_tasks_under_a_limit_on_the_address_space_all_end(stage, monkeypatch, again):
    monkeypatch.setenv("MALLOC_ARENA_MAX", "1")  # or the threads' arenas alone would exceed the limit
    worker = stage.start_worker(launcher=["sh", "-c", 'ulimit -v 330000 && exec "$@"', "sh"])

    stage.enqueue("greedy_tasks.hoard", count=6)
    unfinished = "SELECT id FROM tenantfair_run WHERE finished_at IS NULL AND poisoned_at IS NULL"

    due = "UPDATE tenantfair_run SET wake_at = now() WHERE wake_at > now()"  # skip the back-offs
    until(lambda: stage.query(due) or not stage.query(unfinished), "all end")
    stage.until_completed(*stage.enqueue("quick", tenant="other"))
    assert worker.process.poll() is None
