"""The supervisor waits for a worker's death and then settles its runs, long before their leases end."""

import os
import signal
import socket
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest

from tenantfair.worker.system.lease_table import SETTLING_SECONDS
from tests.long.processes.stage import LONGEST_WAIT_SECONDS, children, is_running, until


@pytest.fixture
def stage(make_stage):
    return make_stage(LEASE_SECONDS=600, STOP_GRACE=0.5, DEFAULT_MAX_ACTIVE_RUNS=10)


def hold(stage, tenant="other"):
    """Return a run that has started and does not end."""
    (run_id,) = stage.enqueue("hold", str(stage.gate()), tenant=tenant)
    stage.until_started(run_id)
    return run_id


@pytest.mark.parametrize("code", [0, 2, 78])
def test_a_neighbour_starts_again_isolated_whatever_code_a_task_exits_with(stage, code):
    stage.tenantfair["MAX_ATTEMPTS"] = 1
    worker, neighbour = stage.start_worker(), hold(stage)

    (guilty,) = stage.enqueue("death_tasks.leave", code)

    assert stage.until_started(neighbour, times=2)[1]["child"]
    until(lambda: stage.run(guilty)["poisoned_at"], "the guilty run is poisoned")
    worker.until_said(f"Worker process {worker.worker_pid} ended with exit code {code}")


def test_a_run_is_given_back_at_a_drain_only_after_its_process_has_ended(stage):
    worker = stage.start_worker("--drain-timeout=0")
    (run_id,) = stage.enqueue("death_tasks.linger")
    stage.until_started(run_id)
    # Without its supervisor, nothing but the worker itself could give the run back.
    os.kill(worker.pid, signal.SIGSTOP)

    os.kill(worker.worker_pid, signal.SIGTERM)

    until(lambda: not is_running(worker.worker_pid), "the worker ends")
    assert stage.run(run_id)["claim_token"] is not None
    worker.signal(signal.SIGCONT)
    assert worker.exit_code() == 75
    assert (stage.run(run_id)["claim_token"], stage.run(run_id)["claim_attempts"]) == (None, 0)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_the_lease_of_a_dead_worker_is_renewed_until_its_run_is_settled(stage, number):
    stage.tenantfair["LEASE_SECONDS"] = 4
    worker = stage.start_worker("--drain-timeout=0")
    (run_id,) = stage.enqueue("death_tasks.linger")
    stage.until_started(run_id)
    (watchdog,) = children(worker.worker_pid)
    # This delays the settling, as a project does that is slow to load.
    os.kill(worker.pid, signal.SIGSTOP)

    os.kill(worker.worker_pid, number)

    until(lambda: not is_running(worker.worker_pid), "the worker ends")
    later = stage.run(run_id)["claimed_at"] + timedelta(seconds=2)
    until(lambda: stage.run(run_id)["claimed_at"] > later, "the lease is renewed")
    worker.signal(signal.SIGCONT)
    until(lambda: not is_running(watchdog), "the watchdog ends", seconds=SETTLING_SECONDS / 2)


def test_a_crash_counts_towards_max_tasks(stage):
    stage.enqueue("die")

    assert stage.start_worker("--max-tasks=1", ready=False).exit_code() == 1
    assert len(stage.ledger.events("start")) == 1


def test_a_stuck_run_waits_for_its_neighbour_only_until_the_freeze_timeout(stage):
    stage.tenantfair["FREEZE_TIMEOUT"] = 3
    _, neighbour = stage.start_worker(), hold(stage)

    (stuck,) = stage.enqueue("limited_tasks.limited", "sleep")

    until(lambda: stage.run(stuck)["failures"] == 1, "the attempt fails")
    stage.until_started(neighbour, times=2)
    assert stage.run(neighbour)["claim_attempts"] == 1


def test_damaged_workers_are_reported_and_a_third_ends_the_first(stage):
    stage.tenantfair["FREEZE_TIMEOUT"] = 600
    worker, neighbours = stage.start_worker(), []

    def damage(tenant):
        neighbours.append(hold(stage))
        (stuck,) = stage.enqueue("limited_tasks.limited", "sleep", tenant=tenant)
        worker.until_said(f"Run {stuck} does not stop")
        return stuck

    stuck, _ = damage("a"), damage("b")
    until(lambda: len(stage.query("SELECT 1 FROM tenantfair_workerstatus WHERE is_draining")) == 2, "reports")
    assert "wait for their last runs: 2." in stage.manage("tenantfair_health").stdout
    explained = " ".join(stage.manage("tenantfair_explain", stuck).stdout.split())
    assert "FREEZE_TIMEOUT" in explained
    assert "of its own" not in explained
    damage("c")

    stage.until_started(neighbours[0], times=2)
    assert not is_running(worker.worker_pid)
    assert [len(stage.until_started(run_id)) for run_id in neighbours[1:]] == [1, 1]


def test_a_pause_under_a_debugger_is_no_freeze(stage):
    stage.tenantfair["FREEZE_TIMEOUT"] = 1
    worker = stage.start_worker()

    stage.until_completed(*stage.enqueue("death_tasks.pause_in_debugger"))

    assert is_running(worker.worker_pid)


def test_a_breakpoint_reads_the_commands_input(stage):
    stage.enqueue("death_tasks.stop_at_breakpoint")

    said = subprocess.check_output(
        stage._command("tenantfair_worker", "--batch"),
        env=stage.environment(),
        input=b"p 6 * 7\ncontinue\n",
        timeout=LONGEST_WAIT_SECONDS,
    )

    assert b"(Pdb) 42" in said
    assert stage.statuses() == {"completed": 1}


def test_the_supervisor_has_neither_django_nor_the_project(stage):
    worker = stage.start_worker()

    has_driver = ["libpq" in Path(f"/proc/{pid}/maps").read_text() for pid in (worker.pid, worker.worker_pid)]
    assert has_driver == [False, True]


def test_a_metrics_port_that_is_taken_ends_the_command_with_78(stage):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        worker = stage.start_worker(f"--metrics-port={taken.getsockname()[1]}", ready=False)

        assert worker.exit_code() == 78
    assert "metrics cannot be served" in worker.said()


MANAGE = """
import os, runpy
from django.conf import settings
from django.core.management import execute_from_command_line

os.environ.pop("DJANGO_SETTINGS_MODULE", None)
found = runpy.run_module("tests.long.processes.settings")
found["LOGGING"]["formatters"] = {"named": {"format": "RELEASE %(message)s"}}
found["LOGGING"]["handlers"]["console"]["formatter"] = "named"
settings.configure(**{name: value for name, value in found.items() if name.isupper()})
execute_from_command_line()
"""


def test_a_script_with_its_own_settings_and_logging_stays_on_its_release(stage, tmp_path, monkeypatch):
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "manage.py").write_text(MANAGE.replace("RELEASE", f"[{name}]"))
    (current := tmp_path / "current").symlink_to("old")
    monkeypatch.setattr(stage, "_command", lambda *given: [sys.executable, current / "manage.py", *given])
    worker, run_id = stage.start_worker(), hold(stage)
    current.unlink()
    current.symlink_to("new")

    os.kill(worker.worker_pid, signal.SIGKILL)

    stage.until_started(run_id, times=2)
    worker.until_said(f"[old] Worker process {worker.worker_pid} was killed")
    assert "[new]" not in worker.said()


def test_a_burst_is_spread_over_the_workers(stage):
    worker = stage.start_worker("--processes=2", "--concurrency=12")
    listening = "SELECT 1 FROM tenantfair_workerstatus WHERE is_listening"
    until(lambda: len(stage.query(listening)) == 2, "both workers listen")

    enqueue = f"runs.enqueue(hold, args=['{stage.gate()}'], tenant_id='acme')"
    imports = "from django.db import transaction; from tenantfair import runs"
    imports += "; from tests.long.processes.tasks import hold"
    done = stage.manage(
        "shell", "-c", f"{imports}\nwith transaction.atomic():\n for _ in range(10): {enqueue}"
    )

    assert done.returncode == 0, done.stderr
    until(lambda: len(stage.ledger.events("start")) == 10, "all start")
    assert len({line["pid"] for line in stage.ledger.events("start")}) == 2, worker.said()
