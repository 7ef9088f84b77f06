"""`--pool processes` runs every task in the main thread of a lasting process, behind one worker."""

import os
import signal

import pytest

from tests.long.processes.stage import is_running, until
from tests.long.processes.test_interpreters import exited, where
from tests.long.processes.test_isolated_runs import children, first_error


@pytest.fixture
def stage(make_stage, monkeypatch):
    monkeypatch.setenv("PROCESS_HOLDS", "socket")
    stage = make_stage(POOL="processes", CONCURRENCY=1, LEASE_SECONDS=600, MAX_ATTEMPTS=1)
    stage.settings = "tests.long.processes.unforkable"
    return stage


def test_one_process_serves_all_tenants_and_finishes_its_task_when_all_are_signalled(stage):
    worker = stage.start_worker()
    first = where(stage, task="use_main_thread")
    assert first == where(stage, "globex") == {"pid": first["pid"], "is_fork": False}
    (run_id,) = stage.enqueue("hold", str(gate := stage.gate()))
    assert children(stage, run_id) == [first["pid"]]

    for pid in (first["pid"], worker.worker_pid, worker.pid):
        os.kill(pid, signal.SIGTERM)
    worker.until_said(" drains")
    gate.open()

    assert (worker.exit_code(), stage.statuses()) == (0, {"completed": 3})
    assert first["pid"] in exited(stage)


def test_a_task_that_asks_for_isolation_gets_a_process_for_each_attempt(stage):
    stage.start_worker()

    pids = [where(stage, task=task)["pid"] for task in ("where", "where_apart", "where_apart", "where")]

    assert [pids.index(pid) for pid in pids] == [0, 1, 2, 0]


@pytest.mark.parametrize("flag", ["--max-tasks=2", "--max-rss=200M"])
def test_a_limit_replaces_the_task_process_and_not_the_worker(stage, flag):
    worker = stage.start_worker(flag)

    pids = [where(stage, task=task)["pid"] for task in ("where", "grow", "where", "where")]

    assert [pids.index(pid) for pid in pids] == [0, 0, 2, 2]
    until(lambda: pids[0] in exited(stage), "the first runs its exit hooks")
    assert worker.said().count(" started on 'default' with 1 process\n") == 1


@pytest.mark.parametrize(("how", "error"), [("gil_asleep", "TaskTimeout"), ("segfault", "SIGSEGV")])
def test_a_harm_ends_only_its_own_process(stage, how, error):
    stage.start_worker("--concurrency=2")
    (neighbour,) = stage.enqueue("hold", str(gate := stage.gate()), tenant="globex")
    stage.until_started(neighbour)

    (run_id,) = stage.enqueue("harmful_tasks.limited", how)

    assert error in first_error(stage, run_id)["traceback"]
    assert where(stage)["pid"] not in children(stage, run_id) + children(stage, neighbour)
    gate.open()
    stage.until_completed(neighbour)
    assert len(children(stage, neighbour)) == 1


def test_a_blocked_function_runs_its_finally_at_the_end_of_a_drain(stage):
    worker = stage.start_worker("--drain-timeout=0")
    stage.until_started(run_id := stage.enqueue("hold", str(stage.gate()))[0])

    worker.signal(signal.SIGTERM)

    assert (worker.exit_code(), len(stage.ledger.events("end"))) == (75, 1)
    assert (stage.run(run_id)["claim_attempts"], stage.run(run_id)["errors"]) == (0, [])


def test_a_killed_workers_run_starts_again_only_after_its_process_has_ended(stage):
    stage.tenantfair["MAX_ATTEMPTS"] = 3
    worker = stage.start_worker()
    (first,) = children(stage, run_id := stage.enqueue("harmful_tasks.unlimited", "gil_asleep")[0])

    os.kill(worker.worker_pid, signal.SIGKILL)

    stage.until_started(run_id, times=2)
    assert not is_running(first)


def test_a_batch_ends_with_its_processes(stage):
    stage.enqueue("quick", count=50)

    assert stage.manage("tenantfair_worker", "--batch", "--concurrency=2").returncode == 0

    assert stage.statuses() == {"completed": 50}
    used = {line["child"] for line in stage.ledger.events("start")}
    assert len(used) <= 2
    assert used <= exited(stage)


@pytest.mark.parametrize("flag", ["--pool=threads", "--event-loop"])
def test_a_flag_overrides_the_setting(stage, flag):
    (run_id,) = stage.enqueue("quick")

    stage.manage("tenantfair_worker", "--batch", flag)

    assert children(stage, run_id) == [None]


def test_the_pool_and_the_event_loop_exclude_each_other(stage):
    by_flags = stage.manage("tenantfair_worker", "--pool=processes", "--event-loop")
    stage.tenantfair["EVENT_LOOP"] = True
    by_settings = stage.manage("tenantfair_worker")

    assert (by_flags.returncode, by_settings.returncode) == (2, 78)
    assert all("cannot be combined" in each.stderr for each in (by_flags, by_settings))


@pytest.mark.parametrize("pool", [None, "processes"])
def test_call_command_stays_in_its_process_unless_it_names_the_pool(stage, pool):
    (run_id,) = stage.enqueue("quick")
    call = f"call_command('tenantfair_worker', batch=True, pool={pool!r})"

    done = stage.manage("shell", "-c", f"from django.core.management import call_command; {call}")

    assert (children(stage, run_id) == [None]) == ("uses threads" in done.stderr) == (pool is None)
