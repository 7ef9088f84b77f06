"""A worker that starts again when code changes stops like any other, and cuts no task off."""

from __future__ import annotations

import os
import signal

import pytest
from django.utils.autoreload import DJANGO_AUTORELOAD_ENV

from tests.long.processes.stage import Gate, Stage, WorkerProcess, until


def busy_worker(stage: Stage, *options: str) -> tuple[WorkerProcess, Gate]:
    """Return a worker that reloads, once a task of it stands at the gate."""
    gate = stage.gate()
    worker = stage.start_worker("--reload", *options)
    (run_id,) = stage.enqueue("hold", str(gate))
    stage.until_started(run_id)
    return worker, gate


def change_code(
    stage: Stage, worker: WorkerProcess, name: str = "watched.py", *, until_said: str = "changed, reloading"
) -> None:
    """Change a watched file until it is noticed: what the watcher sees at its first look is no change."""

    def is_noticed() -> bool:
        (stage.folder / name).touch()
        return until_said in worker.said()

    until(is_noticed, "the change is noticed")


def until_said_twice(worker: WorkerProcess, text: str) -> None:
    until(lambda: worker.said().count(text) >= 2, f"the worker says {text!r} again")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_lets_the_running_task_end(stage: Stage, number: signal.Signals) -> None:
    worker, gate = busy_worker(stage)

    worker.signal(number)
    worker.until_said("drains")
    gate.open()

    assert worker.exit_code() == 0
    assert stage.statuses() == {"completed": 1}


def test_a_second_signal_ends_it_at_once(stage: Stage) -> None:
    worker, _ = busy_worker(stage, "--drain-timeout=3600")

    worker.signal(signal.SIGINT)
    worker.until_said("drains")
    worker.force(signal.SIGINT)

    assert worker.exit_code() == 1


def test_a_task_that_outlasts_the_drain_is_exit_code_75(stage: Stage) -> None:
    worker, _ = busy_worker(stage, "--drain-timeout=0")

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 75


def test_a_change_lets_the_running_task_end_and_starts_the_worker_again(stage: Stage) -> None:
    worker, gate = busy_worker(stage)

    change_code(stage, worker)
    worker.until_said("drains")
    stage.enqueue("quick")
    gate.open()

    until_said_twice(worker, " started on ")
    stage.until_all("completed")
    assert len(stage.ledger.events("start")) == 2


def test_a_task_that_outlasts_the_drain_does_not_keep_the_new_code_out(stage: Stage) -> None:
    worker, _ = busy_worker(stage, "--drain-timeout=0")

    change_code(stage, worker)

    until_said_twice(worker, " started on ")


def test_a_change_ends_the_process_pool_of_a_task(stage: Stage) -> None:
    worker = stage.start_worker("--reload")
    (run_id,) = stage.enqueue("use_pool")
    stage.until_all("completed")

    change_code(stage, worker)
    until_said_twice(worker, " started on ")

    with pytest.raises(ProcessLookupError):
        os.kill(stage.run(run_id)["result"], signal.SIGKILL)


def test_an_error_of_the_watcher_drains_and_ends_the_worker(stage: Stage) -> None:
    worker, gate = busy_worker(stage)

    change_code(stage, worker, "fails.py", until_said="drains")
    gate.open()

    assert worker.exit_code() == 1
    assert "the watcher fails" in worker.said()
    assert stage.statuses() == {"completed": 1}


@pytest.mark.parametrize("first", ["signal", "change"])
def test_a_signal_and_a_change_together_neither_force_nor_start_again(stage: Stage, first: str) -> None:
    worker, gate = busy_worker(stage)
    events = {"signal": lambda: worker.signal(signal.SIGTERM), "change": lambda: change_code(stage, worker)}

    events.pop(first)()
    worker.until_said("drains")
    (second,) = events.values()
    second()
    gate.open()

    assert worker.exit_code() == 0
    assert stage.statuses() == {"completed": 1}
    assert worker.said().count(" started on ") == 1


def test_a_reloaded_worker_waits_for_the_next_change_of_settings_that_cannot_work(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage.tenantfair["CONCURRENCY"] = 0
    monkeypatch.setenv(DJANGO_AUTORELOAD_ENV, "true")
    worker = stage.start_worker("--reload", ready=False)
    worker.until_said("Waiting for a change.")

    change_code(stage, worker)
    until_said_twice(worker, "Waiting for a change.")
    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 0
    assert "TENANTFAIR['CONCURRENCY']" in worker.said()


def test_a_worker_that_starts_before_migrate_works_after_it(stage):
    stage.query("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    worker = stage.start_worker("--reload", ready=False)
    worker.until_said("Waiting for a change.")

    assert stage.manage("migrate").returncode == 0

    stage.until_completed(*stage.enqueue("quick"))


@pytest.mark.parametrize("is_split", [False, True])
def test_a_drain_in_the_admin_ends_the_command(make_stage, is_split) -> None:
    stage = make_stage(RESERVE_PROCESS=is_split)
    worker = stage.start_worker("--reload")
    drain = "UPDATE tenantfair_workerstatus SET drain_requested_at = now() RETURNING id"

    until(lambda: stage.query(drain), "the worker has reported")

    assert worker.exit_code() == 0
