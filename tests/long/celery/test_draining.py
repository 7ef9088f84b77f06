"""No end of a worker cuts off a Celery task that cannot start again."""

import os
import signal

import pytest

from tests.long.processes.stage import is_running, until
from tests.long.processes.test_celery import APP, noted, send

both_pools = pytest.mark.parametrize("pool", ["threads", "processes"])


@pytest.fixture
def stage(make_stage):
    return make_stage(CELERY={"APP": APP}, STOP_GRACE=1, DEFAULT_MAX_ACTIVE_RUNS=8, LEASE_SECONDS=60)


def run_of(stage, name):
    (run,) = stage.query("SELECT * FROM tenantfair_run WHERE task_path = %s", f"celery:{name}")
    return run


def with_both_kinds(stage, repeatable, *options):
    """Start a worker with a `charge` that waits at a gate, and a `repeatable` with these arguments."""
    gate = stage.gate()
    send(stage, f"charge.delay(0, '{gate}')", f"repeatable.delay({repeatable})")
    worker = stage.start_worker("--concurrency=2", "--reserve=0", *options)
    until(lambda: len(noted(stage, "begin")) == 2, "both begin")
    return worker, gate


def until_given_back(stage):
    until(lambda: run_of(stage, "repeatable")["claim_token"] is None, "the other run is given back")
    assert run_of(stage, "charge")["claim_token"] is not None


@both_pools
def test_a_drain_timeout_gives_back_what_can_start_again_and_waits_for_the_rest(stage, pool):
    worker, gate = with_both_kinds(stage, 90, f"--pool={pool}", "--drain-timeout=0")

    worker.signal(signal.SIGTERM)

    until_given_back(stage)
    worker.until_said("of celery:repeatable is cut off")
    gate.open()
    assert (worker.exit_code(), run_of(stage, "charge")["status"]) == (75, "completed")
    assert (run_of(stage, "repeatable")["claim_attempts"], worker.said().count(" is cut off")) == (0, 1)


def test_a_thread_that_cannot_be_interrupted_keeps_its_run_until_the_process_ends(stage):
    worker, gate = with_both_kinds(stage, f"0, '{stage.gate()}'", "--pool=threads", "--drain-timeout=0")
    worker.signal(signal.SIGTERM)
    worker.until_said("drains")
    assert run_of(stage, "repeatable")["claim_token"] is not None

    gate.open()

    assert (worker.exit_code(), run_of(stage, "charge")["status"]) == (75, "completed")
    assert run_of(stage, "repeatable")["claim_token"] is None


@both_pools
def test_a_second_signal_ends_the_wait(stage, pool):
    worker, _ = with_both_kinds(stage, 90, f"--pool={pool}", "--drain-timeout=0")
    worker.signal(signal.SIGTERM)
    until_given_back(stage)

    worker.force(signal.SIGTERM)

    assert worker.exit_code() == 1


@both_pools
def test_a_worker_whose_supervisor_has_died_waits_too(stage, pool):
    worker, gate = with_both_kinds(stage, 90, f"--pool={pool}")

    os.kill(worker.pid, signal.SIGKILL)

    try:
        until_given_back(stage)
    finally:
        gate.open()
    until(lambda: not is_running(worker.worker_pid), "the worker ends")
    assert run_of(stage, "charge")["status"] == "completed"


def test_five_hangs_in_a_row_fail_no_task_in_their_threads(stage):
    stage.tenantfair |= {"POOL": "threads", "CONCURRENCY": 6, "FREEZE_TIMEOUT": 5}
    worker, gate = stage.start_worker(), stage.gate()
    for count in range(1, 6):
        send(stage, f"charge.delay(0, '{gate}')")
        until(lambda count=count: len(noted(stage, "held")) == count, "the neighbour begins")
        # A tenant that has hung is isolated, so each hang is another's.
        send(stage, "hang.apply_async(['sleep'], time_limit=0.5)", tenant=f"hanging {count}")
        until(lambda count=count: worker.said().count(" started on ") > count, "a successor starts")

    gate.open()

    until(lambda: stage.statuses() == {"completed": 5, "failed": 5}, "all have ended")
    assert noted(stage, "failure", "error") == [("TimeLimitExceeded",)] * 5


@both_pools
def test_without_a_drain_timeout_a_task_with_acks_late_finishes_too(stage, monkeypatch, pool):
    # The task ends at this limit, well after the default drain timeout.
    monkeypatch.setenv("PROCESS_SOFT_LIMIT", "35")
    monkeypatch.setenv("PROCESS_CELERY", '{"task_acks_late": true}')
    send(stage, "slow_query.delay()")
    worker = stage.start_worker(f"--pool={pool}", "--concurrency=1")
    until(lambda: noted(stage, "start"), "the task starts")

    worker.signal(signal.SIGTERM)

    assert (worker.exit_code(), noted(stage, "failure", "error")) == (0, [("SoftTimeLimitExceeded",)])
