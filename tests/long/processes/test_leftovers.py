"""The processes that a lone worker's tasks have started end with it, however it ends."""

import signal

import pytest

from tests.long.processes.stage import is_running, until


def start_a_process(stage, path, *how):
    (run_id,) = stage.enqueue("limited_tasks.with_subprocess", str(path), *how)
    return run_id, int(until(lambda: path.exists() and path.read_text(), "the task starts a process"))


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=["not drained", "killed"])
def test_they_end_with_the_worker_and_their_task_gets_no_outcome_from_that(make_stage, tmp_path, number):
    stage = make_stage(DRAIN_TIMEOUT=0.1)
    worker = stage.start_worker()
    run_id, started = start_a_process(stage, tmp_path / "pid")

    worker.signal(number)

    until(lambda: not is_running(started), "the task's process ends")
    worker.exit_code()
    assert (stage.run(run_id)["finished_at"], stage.run(run_id)["failures"]) == (None, 0)


def test_they_end_when_a_frozen_worker_is_replaced(make_stage, tmp_path):
    stage = make_stage(STOP_GRACE=0.5, DEFAULT_TIMEOUT=1)
    worker = stage.start_worker()

    _, started = start_a_process(stage, tmp_path / "pid", "gil_asleep")

    until(lambda: not is_running(started), "the task's process ends")
    until(lambda: worker.said().count(" started on ") == 2, "the successor starts")
