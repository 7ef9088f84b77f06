"""A process that other runs could be using ends with the worker, before its run can start again."""

import pytest

from tests.long.processes.stage import is_running
from tests.long.processes.test_processes_limits import timeout_of


@pytest.mark.parametrize("how", ["system", "pool", "popen", "detached"])
def test_a_process_that_outlasts_the_time_limit_has_ended_when_the_failure_is_stored(make_stage, how):
    stage = make_stage(STOP_GRACE=1, LEASE_SECONDS=600)
    stage.start_worker()
    path = stage.folder / "pid"

    timeout_of(stage, *stage.enqueue("leftover_tasks.outlast", how, str(path)))

    assert not is_running(int(path.read_text()))
    stage.until_completed(*stage.enqueue("quick", tenant="other"))
