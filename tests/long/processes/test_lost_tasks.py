"""A cancelled or interrupted task keeps its slot for as long as its process lives, and no longer."""

import os
import signal

import pytest

from tests.long.processes.stage import is_running, until

# No test can outwait it, so a place that is left to expire fails.
LEASE = 3600


@pytest.mark.parametrize("call", ["cancel", "interrupt"])
@pytest.mark.parametrize("end", ["force", "SIGTERM", "crash"])
def test_a_place_ends_with_the_process_of_its_task(make_stage, call, end):
    stage = make_stage(LEASE_SECONDS=LEASE, DEFAULT_MAX_ACTIVE_RUNS=1, STOP_GRACE=1)
    stage.tenantfair |= {"CANCEL_GRACE": 0} if end == "force" else {"CANCEL_GRACE": LEASE}
    worker = stage.start_worker()
    (run_id,) = stage.enqueue("hold", str(stage.gate()))
    (start,) = stage.until_started(run_id)

    stage.manage("shell", "-c", f"from tenantfair import runs; runs.{call}('{run_id}')")
    worker.until_said("no longer this worker's")
    if end == "SIGTERM":
        worker.signal(signal.SIGTERM)
    elif end == "crash":
        os.kill(start["pid"], signal.SIGKILL)

    until(lambda: not stage.query("SELECT run_id FROM tenantfair_place"), "the place ends")
    assert not is_running(start["pid"])


def test_an_interrupted_run_restarts_only_after_its_task_has_stopped(make_stage):
    stage = make_stage(LEASE_SECONDS=LEASE, DEFAULT_MAX_ACTIVE_RUNS=1, STOP_GRACE=600)
    worker, gate = stage.start_worker(), stage.gate()
    (run_id,) = stage.enqueue("hold", str(gate))
    stage.until_started(run_id)

    stage.manage("shell", "-c", f"from tenantfair import runs; runs.interrupt('{run_id}')")
    worker.until_said("no longer this worker's")
    stage.until_completed(*stage.enqueue("quick", tenant="other"))
    gate.open()

    stage.until_completed(run_id)
    assert [len(stage.ledger.events(event)) for event in ("start", "end")] == [3, 3]
    first_end, second_start = (
        [line["at"] for line in stage.ledger.events(event) if line["run"] == run_id][index]
        for event, index in (("end", 0), ("start", 1))
    )
    assert first_end < second_start
