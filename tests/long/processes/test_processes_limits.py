"""A task stops at its time limit or after a cancel, whatever it does, and the worker keeps serving."""

import signal

import pytest

from tests.long.processes.stage import is_running, until

PLAIN, SUPERVISED = (), ("--processes=1",)
either_way = pytest.mark.parametrize("options", [PLAIN, SUPERVISED], ids=["plain", "supervised"])


@pytest.fixture
def stage(make_stage):
    # With a lease longer than any wait, nothing here can be explained by a heartbeat or an expiry.
    return make_stage(STOP_GRACE=1, LEASE_SECONDS=600)


def cancel(stage, *run_ids):
    done = stage.manage("shell", "-c", f"from tenantfair import runs; [runs.cancel(i) for i in {run_ids!r}]")
    assert done.returncode == 0, done.stderr


def timeout_of(stage, run_id):
    """Wait for the run's first failure, and return its traceback."""
    (error,) = until(lambda: stage.run(run_id)["errors"], "the attempt fails")
    run = stage.run(run_id)
    assert error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"
    assert (run["status"], run["failures"], run["claim_token"]) == ("running", 1, None)
    assert (run["wake_at"] - run["updated_at"]).total_seconds() == 3600
    return error["traceback"]


def assert_lost_nothing(stage, neighbour, gate, *, starts):
    stage.until_started(neighbour, times=starts)
    assert stage.run(neighbour)["claim_attempts"] == 1
    gate.open()
    until(lambda: stage.run(neighbour)["status"] == "completed", "the neighbour completes")
    run = stage.run(neighbour)
    counted = [each for each in run["worker_ids"] if not each.endswith("(interrupted)")]
    assert (run["failures"], run["errors"], len(counted)) == (0, [], 1)
    assert len(stage.until_started(neighbour)) == starts


@pytest.mark.parametrize(
    ("how", "options", "frame"),
    [("loop", PLAIN, "in _loop"), ("sleep", PLAIN, "in limited"), ("c_call", SUPERVISED, "in limited")],
)
def test_a_task_that_is_stopped_by_force_costs_its_neighbour_nothing(stage, how, options, frame):
    worker, gate = stage.start_worker(*options), stage.gate()
    (neighbour,) = stage.enqueue("hold", str(gate), tenant="other")
    stage.until_started(neighbour)
    (hanging,) = stage.enqueue("limited_tasks.limited", how)
    worker.until_said(f"Run {hanging} is stopped by force")

    # In a successor, because the neighbour still holds the process.
    stage.until_completed(*stage.enqueue("quick", tenant="other"))

    assert_lost_nothing(stage, neighbour, gate, starts=1)
    assert frame in timeout_of(stage, hanging)
    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 0


def test_a_stuck_task_does_not_keep_the_row_locks_that_its_neighbour_waits_for(stage):
    stage.start_worker()
    stage.query("CREATE TABLE shared AS SELECT 0 AS count")
    (hanging,) = stage.enqueue("limited_tasks.count_and_hang")
    stage.until_started(hanging)

    stage.until_completed(*stage.enqueue("limited_tasks.count", tenant="other"))

    timeout_of(stage, hanging)
    assert stage.query("SELECT count FROM shared") == [{"count": 1}]


@pytest.mark.parametrize(("how", "options"), [("gil_busy", PLAIN), ("gil_asleep", SUPERVISED)])
def test_code_that_holds_the_gil_ends_with_its_process(stage, how, options):
    worker, gate = stage.start_worker(*options), stage.gate()
    (neighbour,) = stage.enqueue("hold", str(gate), tenant="other")
    stage.until_started(neighbour)
    (hanging,) = stage.enqueue("limited_tasks.limited", how)

    timeout_of(stage, hanging)

    assert_lost_nothing(stage, neighbour, gate, starts=2)
    assert hanging not in [line["run"] for line in stage.ledger.events("end")]
    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 0


def test_a_task_that_holds_the_gil_alone_fails_without_another_start(stage):
    stage.start_worker()
    (hanging,) = stage.enqueue("limited_tasks.limited", "gil_asleep")

    timeout_of(stage, hanging)

    assert len(stage.until_started(hanging)) == 1


def test_with_manual_recovery_a_neighbour_of_a_frozen_task_starts_again_only_after_a_reap(make_stage):
    stage = make_stage(STOP_GRACE=0.2, LEASE_SECONDS=2, HEARTBEAT_INTERVAL=0.2, LEASE_RECOVERY="manual")
    worker, gate = stage.start_worker(), stage.gate()
    (neighbour,) = stage.enqueue("hold", str(gate), tenant="other")
    stage.until_started(neighbour)
    stage.enqueue("limited_tasks.limited", "gil_asleep")

    worker.until_said(f"Run {neighbour} has begun and is not given back")
    until(
        lambda: stage.query("SELECT 1 FROM tenantfair_run WHERE claimed_at < now() - interval '2 s'"),
        "expiry",
    )
    (later,) = stage.enqueue("quick", tenant="other")
    until(lambda: stage.run(later)["status"] == "completed", "a later run of the tenant completes")
    assert len(stage.until_started(neighbour)) == 1

    stage.query(
        "UPDATE tenantfair_policy SET reaper_enabled = true, reaper_dry_run_only = false RETURNING id"
    )
    assert (
        "1 to be retried" in stage.manage("tenantfair_leases", "reap", "--actor=ann", "--tenant=other").stdout
    )
    stage.query("UPDATE tenantfair_run SET wake_at = now() WHERE run_id = %s RETURNING id", neighbour)
    stage.until_started(neighbour, times=2)


@either_way
def test_cancelled_runs_that_hang_do_not_keep_another_tenant_waiting(stage, options):
    stage.start_worker("--concurrency=4", *options)
    hung = stage.enqueue("limited_tasks.unlimited", "sleep", count=4)
    first = until(lambda: len(found := stage.ledger.events("start")) == 2 and found, "two runs start")
    cancel(stage, *(line["run"] for line in first))

    (quiet,) = stage.enqueue("quick", tenant="quiet")

    until(lambda: stage.run(quiet)["status"] == "completed", "the other tenant's run completes")
    assert [line["run"] for line in stage.ledger.events("end")] == [quiet]
    assert [stage.run(run_id)["failures"] for run_id in hung] == [0] * 4


def test_a_cancelled_task_that_holds_the_gil_is_ended_too(stage):
    worker = stage.start_worker()
    (frozen,) = stage.enqueue("limited_tasks.unlimited", "gil_asleep")
    stage.until_started(frozen)
    (quiet,) = stage.enqueue("quick", tenant="quiet")

    cancel(stage, frozen)

    until(lambda: stage.run(quiet)["status"] == "completed", "the other tenant's run completes")
    assert stage.run(quiet)["result"] != worker.worker_pid


def test_a_frozen_worker_that_gets_a_signal_ends_with_its_forks_and_is_not_replaced(stage):
    worker = stage.start_worker()
    (frozen,) = stage.enqueue("limited_tasks.unlimited", "gil_forked")
    (path,) = until(lambda: list(stage.folder.glob("fork-*")), "the task has forked")
    fork = int(path.name.removeprefix("fork-"))
    worker.signal(signal.SIGTERM)

    cancel(stage, frozen)

    assert worker.exit_code() == 75
    until(lambda: not is_running(fork), "the fork ends")


def test_a_frozen_worker_is_replaced_although_a_fork_has_left_its_process_group(stage):
    worker = stage.start_worker()
    (frozen,) = stage.enqueue("limited_tasks.unlimited", "gil_forked_apart")
    (path,) = until(lambda: list(stage.folder.glob("fork-*")), "the task has forked")
    (quiet,) = stage.enqueue("quick", tenant="quiet")

    cancel(stage, frozen)

    until(lambda: stage.run(quiet)["status"] == "completed", "the other tenant's run completes")
    assert stage.run(quiet)["result"] != worker.worker_pid
    assert not is_running(int(path.name.removeprefix("fork-")))


def test_max_tasks_counts_on_in_the_process_that_replaces_a_stuck_one(stage):
    (hanging,) = stage.enqueue("limited_tasks.limited", "sleep")
    stage.enqueue("quick", count=3)

    worker = stage.start_worker("--max-tasks=3", "--concurrency=1", ready=False)

    assert worker.exit_code() == 0
    assert stage.statuses() == {"completed": 2, "running": 2}
    timeout_of(stage, hanging)


def test_a_worker_that_is_stopping_is_not_replaced_for_a_stuck_task(stage):
    worker = stage.start_worker("--drain-timeout=3600")
    (hanging,) = stage.enqueue("limited_tasks.limited", "sleep")
    stage.until_started(hanging)

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 0
    timeout_of(stage, hanging)
