"""Celery's time limits and worker signals in real workers, and what a bad Celery task cannot harm."""

import signal

import pytest

from tests.long.processes.stage import until

APP = "tests.long.processes.celery_tasks.app"


@pytest.fixture
def stage(make_stage):
    return make_stage(
        POOL="threads", CELERY={"APP": APP}, STOP_GRACE=1, DEFAULT_MAX_ACTIVE_RUNS=4, MAX_ATTEMPTS=3
    )


def send(stage, *calls, tenant="acme"):
    code = f"from {APP.rpartition('.')[0]} import *\nfrom tenantfair.tenants import tenant\n"
    done = stage.manage("shell", "-c", f"{code}with tenant({tenant!r}): {'; '.join(calls)}")
    assert done.returncode == 0, done.stderr


def noted(stage, event, *names):
    return [tuple(line[name] for name in names) for line in stage.ledger.events(event)]


def test_a_soft_limit_of_the_call_reaches_a_sleeping_task_which_may_return(stage):
    worker = stage.start_worker()
    send(stage, *(f"hang.apply_async([{how!r}], soft_time_limit=1)" for how in ("sleep", "query")))

    stage.until_all("completed")

    assert sorted(noted(stage, "soft", "how", "is_child")) == [("query", True), ("sleep", True)]
    assert worker.said().count(" started on ") == 1
    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 0
    sent = noted(stage, "signal", "name", "is_child")
    assert [name for name, is_child in sent if not is_child] == [
        "celeryd_init",
        "worker_init",
        "worker_process_init",
        "worker_ready",
        "worker_shutting_down",
        "worker_process_shutdown",
        "worker_shutdown",
    ]


def test_the_apps_soft_limit_reaches_a_task_in_its_thread(stage, monkeypatch):
    monkeypatch.setenv("PROCESS_SOFT_LIMIT", "2")
    send(stage, "hang.delay('loop')", "hang.delay('query')")
    stage.start_worker()

    stage.until_all("completed")

    assert sorted(noted(stage, "soft", "how", "is_child")) == [("loop", False), ("query", False)]


def test_the_apps_soft_limit_reaches_a_sleeping_task_in_the_pool(stage, monkeypatch):
    monkeypatch.setenv("PROCESS_SOFT_LIMIT", "1")
    send(stage, "hang.delay('sleep')", "hang.delay('sleep')")
    stage.start_worker("--pool=processes", "--concurrency=1")

    stage.until_all("completed")

    first, second = noted(stage, "soft", "pid")
    assert first == second


def test_a_hard_limit_fails_a_blocked_task_once_and_celery_hears_of_it(stage):
    send(stage, "hang.apply_async(['sleep'], time_limit=1)")
    stage.start_worker()

    stage.until_all("failed")

    assert noted(stage, "failure", "error") == [("TimeLimitExceeded",)]
    send(stage, "quiet.delay()", tenant="other")
    assert until(lambda: noted(stage, "quiet", "is_child"), "another tenant's task runs") == [(False,)]


def test_a_task_with_acks_late_that_crashes_is_isolated_and_set_aside(stage, monkeypatch):
    monkeypatch.setenv("PROCESS_CELERY", '{"task_acks_late": true}')
    send(stage, "hang.delay('segfault')")
    stage.start_worker("--processes", "1")

    until(
        lambda: stage.query("SELECT id FROM tenantfair_run WHERE poisoned_at IS NOT NULL"), "it is poisoned"
    )

    assert stage.workers[0].said().count(" started on ") == 2


@pytest.mark.parametrize("pool", ["threads", "processes"])
def test_a_task_without_acks_late_that_crashes_fails_with_its_error_callback(stage, pool):
    send(stage, "hang.apply_async(['segfault'], link_error=errback.s())")
    stage.start_worker(f"--pool={pool}", "--concurrency=2")

    stage.until_all("failed")

    assert noted(stage, "failure", "error") == [("WorkerLostError",)]
    assert [error.partition("(")[0] for (error,) in noted(stage, "errback", "error")] == ["WorkerLostError"]


def test_by_default_a_crash_fails_no_other_task_and_can_be_retried(stage):
    del stage.tenantfair["POOL"]
    gate = stage.gate()
    send(stage, f"charge.delay(0, '{gate}')", tenant="quiet")
    stage.start_worker("--concurrency=2", "--reserve=0")
    until(lambda: noted(stage, "held"), "the neighbour begins")
    send(stage, "crash_once.delay()")
    until(lambda: stage.statuses().get("completed"), "the task that crashed has completed")

    gate.open()

    stage.until_all("completed")
    assert noted(stage, "retry", "error") == [("WorkerLostError",)]


def test_many_processes_are_refused_without_a_chosen_pool(stage):
    del stage.tenantfair["POOL"]
    done = stage.manage("tenantfair_worker", "--batch", "--concurrency=21")
    assert (done.returncode, 'Set TENANTFAIR["POOL"]' in done.stderr) == (78, True)


def test_a_chord_behind_a_chain_goes_on_at_a_cap_of_one_after_a_kill(make_stage):
    stage = make_stage(POOL="threads", CELERY={"APP": APP}, DEFAULT_MAX_ACTIVE_RUNS=1, MAX_ATTEMPTS=3)
    members = "[member.si(number, kills_worker=number == 7) for number in range(20)]"
    send(stage, "import celery", f"celery.chain(quiet.si(), celery.group({members}), body.s())()")
    stage.start_worker()

    stage.until_all("completed")

    assert noted(stage, "body", "total") == [(190,)]


@pytest.mark.parametrize("pool", ["threads", "processes"])
def test_a_member_that_is_killed_at_its_hard_limit_fails_its_chord(stage, pool):
    members = "[member.si(1), hang.si('sleep').set(time_limit=1)]"
    send(stage, "import celery", f"celery.chord({members}, body.s().on_error(errback.s()))()")
    stage.start_worker(f"--pool={pool}", "--concurrency=2")

    ((error,),) = until(lambda: noted(stage, "errback", "error"), "the chord fails")

    assert "TimeLimitExceeded(1" in error


@pytest.mark.parametrize(("pool", "is_child"), [("processes", True), ("threads", True), ("threads", False)])
def test_a_soft_limit_in_a_query_reaches_the_callbacks_after_one_start(stage, monkeypatch, pool, is_child):
    monkeypatch.setenv("PROCESS_SOFT_LIMIT", "0" if is_child else "2")
    options = "soft_time_limit=2, link=body.si([1]), link_error=body.si([2])"
    send(stage, f"hang.apply_async(['query'], {options})", f"slow_query.apply_async({options})")
    stage.start_worker(f"--pool={pool}", "--concurrency=2", "--reserve=0")

    until(
        lambda: not stage.query("SELECT id FROM tenantfair_run WHERE finished_at IS NULL"), "all have ended"
    )

    assert sorted(noted(stage, "body", "total")) == [(1,), (2,)]
    assert noted(stage, "start", "is_child") == noted(stage, "soft", "is_child") == [(is_child,)]
    assert noted(stage, "failure", "error") == [("SoftTimeLimitExceeded",)]


def test_tasks_that_wait_in_all_task_processes_do_not_wait_for_ever(stage):
    send(stage, "await_subtask.delay()", "await_subtask.delay()")

    assert stage.start_worker("--pool=processes", "--concurrency=2", "--batch").exit_code() == 0

    assert set(noted(stage, "failure", "error")) == {("WaitRefused",)}
    assert len(noted(stage, "quiet")) == 2


@pytest.mark.parametrize("isolates", [None, False])
def test_the_project_can_keep_tasks_with_a_soft_limit_in_their_threads(stage, isolates):
    stage.tenantfair["CELERY"]["ISOLATE_SOFT_LIMITS"] = isolates
    send(stage, "quiet.apply_async(soft_time_limit=600)")

    assert stage.start_worker("--batch").exit_code() == 0
    assert noted(stage, "quiet", "is_child") == [(isolates is None,)]
