"""After SIGTERM the process ends, whatever its tasks have left behind, and also as PID 1."""

import os
import signal

import pytest

from tests.long.processes.stage import is_running, require_init, until


@pytest.mark.parametrize("kind", ["thread", "exit hook", "thread pool", "child"])
def test_what_a_task_left_behind_is_cut_off_at_the_drain_timeout(stage, kind):
    (run_id,) = stage.enqueue("leave_behind", kind)
    worker = stage.start_worker("--drain-timeout=1")
    stage.until_all("completed")

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 0
    assert "they are cut off" in worker.said()
    until(lambda: not is_running(stage.run(run_id)["result"]), "the child has ended")


def test_a_worker_that_ends_by_itself_is_not_kept_alive_either(stage):
    stage.enqueue("leave_behind", "thread")

    assert stage.start_worker("--max-tasks=1", "--drain-timeout=1", ready=False).exit_code() == 0


def test_exit_hooks_that_end_in_time_are_run(stage, tmp_path):
    stage.enqueue("leave_exit_hook", str(tmp_path / "hook"))

    worker = stage.start_worker("--batch", "--drain-timeout=3600", ready=False)

    assert worker.exit_code() == 0
    assert (tmp_path / "hook").exists()


def test_a_task_that_keeps_the_gil_during_the_drain_does_not_keep_the_process(stage):
    worker = stage.start_worker("--drain-timeout=1")
    stage.until_started(stage.enqueue("freeze_when_draining")[0])

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 75
    assert "freeze_when_draining" in worker.said()


@pytest.fixture
def as_init(stage):
    require_init()
    stage.as_init = True


@pytest.mark.parametrize("options", [(), ("--processes=1",)], ids=["plain", "supervised"])
def test_as_pid_1_it_drains_and_ends(stage, as_init, options):
    stage.enqueue("leave_behind", "thread")
    worker = stage.start_worker("--drain-timeout=1", *options)
    stage.until_all("completed")

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 0


def test_as_pid_1_it_obeys_a_signal_while_django_loads_the_apps(stage, as_init, tmp_path, monkeypatch):
    (tmp_path / "slow_app.py").write_text("import time\nprint('loading', flush=True)\ntime.sleep(120)\n")
    (tmp_path / "slow_settings.py").write_text(
        "from tests.long.processes.settings import *\nINSTALLED_APPS = [*INSTALLED_APPS, 'slow_app']\n"
    )
    command, environment = stage._command, stage.environment()
    environment["PYTHONPATH"] += os.pathsep + str(tmp_path)
    monkeypatch.setattr(stage, "environment", lambda: environment)
    monkeypatch.setattr(stage, "_command", lambda *given: [*command(*given), "--settings=slow_settings"])
    worker = stage.start_worker(ready=False)
    worker.until_said("loading")

    worker.signal(signal.SIGTERM)

    assert worker.exit_code() == 0


def test_a_thread_left_behind_does_not_hold_up_a_reload(stage, tmp_path):
    code = tmp_path / "code.py"
    code.touch()
    stage.enqueue("leave_behind", "thread")
    worker = stage.start_worker("--reload", "--drain-timeout=1")
    stage.until_all("completed")

    until(lambda: code.touch() or "drains" in worker.said(), "the change is noticed")

    until(lambda: worker.said().count(" started on ") > 1, "the worker starts again")
