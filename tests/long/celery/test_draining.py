"""What SIGTERM does to a running Celery task."""

import signal

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_celery import APP, noted, send


@pytest.mark.parametrize("pool", ["threads", "processes"])
@pytest.mark.parametrize(
    ("settings", "options", "finishes"),
    [({}, [], True), ({"DRAIN_TIMEOUT": 0.5}, [], False), ({}, ["--drain-timeout=0.5"], False)],
)
def test_a_task_finishes_unless_a_drain_timeout_is_set(
    make_stage, monkeypatch, settings, options, finishes, pool
):
    # The task ends at this limit, well after the default drain timeout.
    monkeypatch.setenv("PROCESS_SOFT_LIMIT", "35")
    stage = make_stage(CELERY={"APP": APP}, **settings)
    send(stage, "slow_query.delay()")
    worker = stage.start_worker(f"--pool={pool}", "--concurrency=1", *options)
    until(lambda: noted(stage, "start"), "the task starts")

    worker.signal(signal.SIGTERM)

    assert (worker.exit_code() == 0) == finishes
    assert noted(stage, "failure", "error") == ([("SoftTimeLimitExceeded",)] if finishes else [])
