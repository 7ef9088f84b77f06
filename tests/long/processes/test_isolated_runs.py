"""A run in a child process: when it goes there, that it is an ordinary run, and that the child ends."""

import os
import signal

import pytest

from tests.long.processes.ledger import parent_of
from tests.long.processes.stage import is_running, until
from tests.long.processes.test_processes_supervisor import counter, free_port

TASKS = "tests.long.processes.harmful_tasks"


@pytest.fixture
def stage(make_stage):
    # With a lease longer than any wait, nothing here can be explained by an expiry.
    return make_stage(STOP_GRACE=1, LEASE_SECONDS=600)


def children(stage, run_id):
    """Return for each start of the run the id of its child, or None if it ran in a thread."""
    return [line["child"] for line in stage.until_started(run_id)]


def is_isolated(stage, task, *args, tenant="acme"):
    (run_id,) = stage.enqueue(task, *args, tenant=tenant)
    stage.until_completed(run_id)
    return children(stage, run_id) != [None]


def marks(stage, tenant="acme"):
    (row,) = stage.query("SELECT isolation FROM tenantfair_partition WHERE scope_key = %s", tenant)
    return {path.rpartition(".")[2]: mark["harm"] for path, mark in (row["isolation"] or {}).items()}


def first_error(stage, run_id):
    return until(lambda: stage.run(run_id)["errors"], "the attempt ends with an error")[0]


def start_with_subprocess(stage, gate):
    """Return a run that waits at the gate, and the ids of its child and its subprocess."""
    path = stage.folder / "pid"
    (run_id,) = stage.enqueue("harmful_tasks.apart_with_subprocess", str(path), str(gate))
    until(lambda: stage.run(run_id)["state"], "the task has started a process")
    return run_id, [*children(stage, run_id), int(path.read_text())]


def until_gone(pids):
    until(lambda: not any(map(is_running, pids)), "the processes end")


def fork_server_of(child):
    return parent_of(parent_of(child))


def test_an_isolated_run_has_its_tenant_checkpoints_and_result_and_leaves_no_process(stage):
    stage.start_worker()
    run_id, processes = start_with_subprocess(stage, gate := stage.gate())
    assert os.getpgid(processes[1]) == processes[0]

    gate.open()

    stage.until_all("completed")
    run = stage.run(run_id)
    assert (run["result"]["tenant"], run["state"], run["checkpoint_seq"]) == ("acme", "begun", 1)
    assert stage.run(run["result"]["next"])["tenant_id"] == "acme"
    assert children(stage, run["result"]["next"]) == [None]
    until_gone(processes)


def test_isolated_runs_start_a_batch_add_to_it_and_read_it(stage):
    stage.start_worker()
    stage.enqueue("harmful_tasks.apart_in_batch")

    (last,) = until(lambda: stage.query("SELECT run_id FROM tenantfair_run WHERE batch_stage = 1"), "stage 1")

    run_id = str(last["run_id"])
    stage.until_completed(run_id)
    assert stage.run(run_id)["result"] == 2
    assert children(stage, run_id) != [None]


def test_the_time_limit_stops_any_isolated_task_and_harms_no_process(make_stage):
    stage = make_stage(STOP_GRACE=600, DEFAULT_MAX_ACTIVE_RUNS=4)
    worker = stage.start_worker()
    stopped = {how: stage.enqueue("harmful_tasks.apart", how)[0] for how in ("sleep", "query", "gil_asleep")}
    stopped["await"] = stage.enqueue("harmful_tasks.apart_async")[0]

    errors = {how: first_error(stage, run_id) for how, run_id in stopped.items()}

    assert {error["exception_class_path"] for error in errors.values()} == {
        "tenantfair.exceptions.TaskTimeout"
    }
    assert all("time limit of 1 s" in error["traceback"] for error in errors.values())
    assert "time.sleep(" in errors["sleep"]["traceback"]
    assert [stage.run(run_id)["failures"] for run_id in stopped.values()] == [1] * 4
    until_gone([line["child"] for line in stage.ledger.events("start")])
    sleeping = (
        "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
    )
    until(lambda: not stage.query(sleeping), "the query ends")
    assert (marks(stage), worker.said().count(" started on ")) == ({}, 1)


def test_a_run_that_crashes_its_child_starts_as_often_as_it_may(make_stage):
    stage = make_stage(LEASE_SECONDS=600, MAX_ATTEMPTS=2)
    worker = stage.start_worker()
    (run_id,) = stage.enqueue("harmful_tasks.apart", "segfault")

    until(lambda: stage.run(run_id)["poisoned_at"], "the run is poisoned")

    run = stage.run(run_id)
    assert (len(children(stage, run_id)), run["failures"], len(run["errors"])) == (2, 0, 2)
    assert "in _segfault" in worker.said()
    assert worker.process.poll() is None


def test_a_lease_that_waits_for_a_thread_loses_nothing_with_its_worker(stage):
    worker = stage.start_worker("--concurrency=1")
    stage.until_completed(*stage.enqueue("harmful_tasks.claim_ahead"))
    stage.until_started(*stage.enqueue("hold", str(stage.gate())))
    (waiting,) = stage.enqueue("quick", tenant="quiet")
    until(lambda: stage.run(waiting)["claim_token"], "a run is claimed ahead")
    # One claim is in flight at a time, so the next shows that the worker has noted this lease.
    (later,) = stage.enqueue("quick", tenant="later")
    until(lambda: stage.run(later)["claim_token"], "another is claimed")

    # The next worker must not start it.
    assert stage.manage("shell", "-c", "from tenantfair import policy; policy.pause('quiet')").returncode == 0

    os.kill(worker.worker_pid, signal.SIGKILL)

    until(lambda: not stage.run(waiting)["claim_token"], "the run is given back")
    run = stage.run(waiting)
    assert (run["claim_attempts"], run["worker_ids"], run["started_at"]) == (0, [], None)
    assert (list(marks(stage)), marks(stage, "quiet")) == (["hold"], {})


def test_a_crash_is_noticed_although_a_detached_process_keeps_the_childs_connection(stage):
    stage.start_worker()
    try:
        error = first_error(stage, stage.enqueue("harmful_tasks.apart_unlimited", "detached_fork")[0])
    finally:
        (stage.folder / "done").touch()

    assert "exit code 3" in error["traceback"]


def test_the_time_limit_holds_while_the_worker_cannot_run(stage):
    worker = stage.start_worker()
    (run_id,) = stage.enqueue("harmful_tasks.apart", "gil_asleep")
    (child,) = children(stage, run_id)

    worker.signal(signal.SIGSTOP)

    until_gone([child])
    worker.signal(signal.SIGCONT)
    assert first_error(stage, run_id)["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"


def test_a_forced_stop_is_no_crash_of_an_isolated_run(stage):
    worker = stage.start_worker("--drain-timeout=3600")
    run_id, processes = start_with_subprocess(stage, stage.gate())
    worker.signal(signal.SIGTERM)
    worker.until_said(" drains")

    worker.force(signal.SIGTERM)

    assert worker.exit_code() == 1
    until_gone(processes)
    assert (stage.run(run_id)["errors"], marks(stage)) == ([], {})
    assert "The process of run" not in worker.said()


def test_an_import_that_holds_the_gil_is_not_blamed_on_a_neighbour(make_stage):
    stage = make_stage(FREEZE_TIMEOUT=2, LEASE_SECONDS=600)
    stage.start_worker()
    (neighbour,) = stage.enqueue("hold", str(gate := stage.gate()), tenant="other")
    stage.until_started(neighbour)

    stage.enqueue("frozen_import.task")

    stage.until_started(neighbour, times=2)
    gate.open()
    stage.until_completed(neighbour)
    assert (marks(stage), marks(stage, "other")) == ({"task": "suspected"}, {"hold": "suspected"})


def test_with_manual_recovery_a_crashed_run_keeps_its_lease(make_stage):
    stage = make_stage(LEASE_RECOVERY="manual")
    worker = stage.start_worker()
    (run_id,) = stage.enqueue("harmful_tasks.apart", "exit")

    worker.until_said(f"Run {run_id} has begun and is not given back")

    assert stage.run(run_id)["claim_token"] is not None
    assert f"The process of run {run_id} ended with exit code 3" in worker.said()


def test_a_cancel_ends_the_child_and_what_it_has_started(stage):
    worker = stage.start_worker()
    run_id, processes = start_with_subprocess(stage, stage.gate())

    assert (
        stage.manage("shell", "-c", f"from tenantfair import runs; runs.cancel('{run_id}')").returncode == 0
    )

    until_gone(processes)
    assert not is_isolated(stage, "quick")
    assert worker.said().count(" started on ") == 1


def test_a_drain_lets_an_isolated_task_yield_and_gives_back_one_that_does_not(stage):
    worker = stage.start_worker("--drain-timeout=2")
    holding, processes = start_with_subprocess(stage, stage.gate())
    (yielding,) = stage.enqueue("harmful_tasks.apart_until_drain")
    family = [*children(stage, yielding), fork_server_of(processes[0]), processes[0]]

    # As systemd does by default.
    for pid in (*family, worker.pid):
        os.kill(pid, signal.SIGTERM)

    assert worker.exit_code() == 75
    until_gone([*family, *processes])
    assert stage.run(yielding)["state"] == "gave way"
    run = stage.run(holding)
    assert (run["claim_token"], run["claim_attempts"], run["errors"], marks(stage)) == (None, 0, [], {})


def test_a_killed_worker_leaves_no_child_even_if_that_holds_the_gil(make_stage):
    stage = make_stage(LEASE_SECONDS=600)
    worker = stage.start_worker()
    _, processes = start_with_subprocess(stage, stage.gate())
    server = fork_server_of(processes[0])
    # No code runs in a stopped child either.
    os.kill(processes[0], signal.SIGSTOP)

    worker.signal(signal.SIGKILL)

    until_gone([server, *processes])


def test_a_killed_fork_server_costs_no_run_and_is_replaced(stage):
    stage.start_worker()
    run_id, processes = start_with_subprocess(stage, gate := stage.gate())
    server = fork_server_of(processes[0])

    os.kill(server, signal.SIGKILL)

    until_gone([server])
    assert is_isolated(stage, "harmful_tasks.apart", "nothing")
    gate.open()
    stage.until_completed(run_id)
    assert len(children(stage, run_id)) == 1
    until_gone(processes)


def test_a_lost_connection_is_excused_in_a_child_too(stage):
    stage.start_worker()
    (run_id,) = stage.enqueue("harmful_tasks.apart_query_after_gate", str(gate := stage.gate()))
    stage.until_started(run_id)

    stage.query(
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity"
        " WHERE datname = current_database() AND pid <> pg_backend_pid()"
    )
    gate.open()

    stage.until_completed(run_id)
    assert (len(children(stage, run_id)), stage.run(run_id)["failures"]) == (2, 0)


def test_after_a_harm_the_tenant_is_isolated_and_then_its_task_until_that_ends_normally(stage):
    stage.start_worker()
    first_error(stage, stage.enqueue("harmful_tasks.limited", "loop")[0])

    assert marks(stage) == {"limited": "blocked"}
    assert is_isolated(stage, "quick")
    assert is_isolated(stage, "harmful_tasks.limited", "nothing")
    assert not is_isolated(stage, "harmful_tasks.limited", "nothing", tenant="other")
    assert marks(stage) == {"limited": "blocked"}

    stage.query(
        "UPDATE tenantfair_partition SET isolation = jsonb_set(isolation, ARRAY[%s, 'until'], '0')",
        f"{TASKS}.limited",
    )

    assert not is_isolated(stage, "quick")
    assert is_isolated(stage, "harmful_tasks.limited", "nothing")
    assert marks(stage) == {}
    assert not is_isolated(stage, "harmful_tasks.limited", "nothing")


def test_a_death_among_other_tasks_does_not_use_up_the_last_start(make_stage):
    stage = make_stage(LEASE_SECONDS=2, MAX_ATTEMPTS=1)
    stage.start_worker("--processes=1")
    (neighbour,) = stage.enqueue("hold", str(gate := stage.gate()), tenant="other")
    stage.until_started(neighbour)

    (guilty,) = stage.enqueue("harmful_tasks.unlimited", "exit")

    until(lambda: stage.run(guilty)["poisoned_at"], "the guilty run is poisoned")
    gate.open()
    stage.until_completed(neighbour)
    assert "exit code 3" in first_error(stage, guilty)["traceback"]
    assert marks(stage) == {"unlimited": "crashed"}


def test_a_new_worker_suspects_the_tenants_of_one_that_died_with_its_supervisor(stage):
    ages = {"renewed": 10, "orphaned": 310, "forgotten": 1300}
    for tenant, age in ages.items():
        stage.enqueue("quick", tenant=tenant)
        stage.query(
            "UPDATE tenantfair_run SET wake_at = NULL, claim_token = gen_random_uuid(), claim_attempts = 1,"
            " claimed_at = now() - make_interval(secs => %s), tenant_admitted_at = now()"
            " WHERE tenant_id = %s",
            age,
            tenant,
        )

    stage.start_worker()

    assert [tenant for tenant in ages if is_isolated(stage, "quick", tenant=tenant)] == ["orphaned"]


def test_no_run_starts_in_a_thread_beside_one_that_has_lost_two_workers(stage):
    (twice,) = stage.enqueue("hold", str(gate := stage.gate()), tenant="other")
    stage.query(
        "UPDATE tenantfair_run SET wake_at = NULL, claim_token = gen_random_uuid(), claim_attempts = 2,"
        " claimed_at = now() - interval '1 h', tenant_admitted_at = now()"
    )
    stage.start_worker()
    stage.until_started(twice)

    assert is_isolated(stage, "quick")
    gate.open()
    stage.until_completed(twice)
    assert not is_isolated(stage, "quick")


def test_a_time_limit_that_passes_while_another_task_holds_the_gil_fails_nothing(make_stage):
    stage = make_stage(STOP_GRACE=600, LEASE_SECONDS=600)
    stage.start_worker()
    (holder,) = stage.enqueue("harmful_tasks.hold_the_gil_beside_it")
    stage.until_started(holder)

    (short,) = stage.enqueue("harmful_tasks.short_beside_the_gil", tenant="other")

    stage.until_completed(holder, short)
    assert [child is None for child in children(stage, short)] == [True, False]
    assert stage.run(short)["errors"] == []


def test_a_task_without_a_time_limit_cannot_keep_the_gil_from_others_for_ever(make_stage):
    stage = make_stage(FREEZE_TIMEOUT=2, LEASE_SECONDS=600)
    stage.start_worker()
    (holder,) = stage.enqueue("harmful_tasks.unlimited", "gil_asleep")
    stage.until_started(holder)

    stage.until_completed(*stage.enqueue("quick", tenant="other"))

    stage.until_started(holder, times=2)
    assert [child is None for child in children(stage, holder)] == [True, False]
    assert (stage.run(holder)["claim_attempts"], stage.run(holder)["errors"]) == (1, [])


def test_an_interrupted_task_does_not_keep_the_lock_of_a_log_handler(make_stage):
    stage = make_stage(STOP_GRACE=1, LEASE_SECONDS=600, FREEZE_TIMEOUT=600)
    worker = stage.start_worker()

    error = first_error(stage, stage.enqueue("harmful_tasks.limited", "logging_lock")[0])

    assert error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"
    stage.until_completed(*stage.enqueue("quick", tenant="other"))
    assert "watchdog" not in worker.said()


def test_an_isolated_run_reports_its_progress(stage):
    def reported():
        return [row["done"] for row in stage.query("SELECT done FROM tenantfair_progress")]

    stage.start_worker()
    (run_id,) = stage.enqueue("harmful_tasks.apart_reporting")

    assert children(stage, run_id) != [None]
    first = until(reported, "a report arrives")
    until(lambda: reported() > first, "another arrives")


def test_an_isolated_run_keeps_the_backlog_quota_and_its_worker_counts_the_refusals(make_stage):
    stage, port = make_stage(DEFAULT_MAX_BACKLOG=3), free_port()
    stage.start_worker(f"--metrics-port={port}")

    (run_id,) = stage.enqueue("harmful_tasks.fill_the_backlog")

    assert first_error(stage, run_id)["exception_class_path"] == "tenantfair.exceptions.BacklogFull"
    assert (stage.statuses(), marks(stage)) == ({"running": 3}, {})
    until(lambda: counter(port, "tenantfair_backlog_refusals_total") == 2, "both refusals are counted")
