"""One real worker through all that depends on the interpreter and on other packages."""

import signal
import sys

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_processes_supervisor import free_port
from tests.support.monitoring.scrapes import scrape

PERIODIC = {"mail": {"task": "tests.long.processes.measured_tasks.mail", "every": 1, "tenant": "ticked"}}


@pytest.mark.parametrize("options", [(), ("--processes=1",)], ids=["plain", "supervised"])
def test_a_worker_runs_ticks_serves_metrics_stops_tasks_and_drains(make_stage, options):
    stage, port = make_stage(STOP_GRACE=1, LEASE_SECONDS=600, PERIODIC=PERIODIC), free_port()
    worker = stage.start_worker(f"--metrics-port={port}", *options)

    until(
        lambda: any(key[0] == "mails_total" and value for key, value in scrape(port).items()), "a tick runs"
    )
    assert scrape(port)["tenantfair_database_up", "default"] == 1
    # The first is interrupted in its thread. The second ends with its process, which the watchdog does.
    for how in ("loop", "gil_asleep"):
        (run_id,) = stage.enqueue("limited_tasks.limited", how)
        (error,) = until(lambda run_id=run_id: stage.run(run_id)["errors"], f"{how} is stopped")
        assert error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"
    (run_id,) = stage.enqueue("quick")
    until(lambda: stage.run(run_id)["status"] == "completed", "the worker goes on")

    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 0


@pytest.mark.skipif(sys.version_info < (3, 14), reason="earlier versions evaluate annotations at once")
def test_a_task_runs_whose_annotation_only_a_type_checker_can_resolve(stage):
    (run_id,) = stage.enqueue("annotated_tasks.total", [1, 2])

    assert stage.start_worker("--batch", ready=False).exit_code() == 0
    assert stage.run(run_id)["result"] == 3
