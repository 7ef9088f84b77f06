"""The worker command in a project with Django's connection pool."""

import signal

import pytest


@pytest.mark.parametrize(
    ("flags", "threads"), [((), 10), (("--processes=2",), 20)], ids=["alone", "supervised"]
)
def test_with_the_default_pool_every_thread_gets_a_connection(make_stage, flags, threads):
    stage = make_stage(CONCURRENCY=10, RESERVE=0, DEFAULT_MAX_ACTIVE_RUNS=threads, LEASE_SECONDS=60)
    stage.settings = "tests.long.processes.pooled"
    gate = stage.gate()
    run_ids = stage.enqueue("write", str(gate), count=threads)

    worker = stage.start_worker(*flags)
    for run_id in run_ids:
        stage.until_started(run_id)
    gate.open()
    stage.until_all("completed")
    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 0
    assert len(stage.ledger.events("start")) == threads
    assert "Check the settings" not in worker.said()
