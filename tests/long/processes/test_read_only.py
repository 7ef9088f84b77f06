"""A worker needs no writable folder."""

import os
import shutil
import signal
import subprocess
import sys

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_processes_supervisor import free_port
from tests.support.monitoring.scrapes import scrape

# Without memfd_create, as on conda-forge, a worker uses /dev/shm, which read-only containers keep writable.
MOUNTS = "findmnt -rno TARGET" + ("" if hasattr(os, "memfd_create") else " | grep -vx /dev/shm")
# Permissions do not bind root, so the command gets its own view of the mounts, in which they are read-only.
READ_ONLY = [
    *("unshare", "--user", "--map-root-user", "--mount", "sh", "-c"),
    f'for each in $({MOUNTS}); do mount -o remount,bind,ro "$each" 2>/dev/null; done; exec "$@"',
    "sh",
]


@pytest.fixture(scope="module", autouse=True)
def _require_read_only_mounts():
    probe = [*READ_ONLY, sys.executable, "-c", "import tempfile; tempfile.gettempdir()"]
    said = subprocess.run(probe, check=False, capture_output=True).stderr if shutil.which("unshare") else b""
    if b"No usable temporary directory" not in said:
        pytest.skip("needs unshare, and the right to make mounts read-only in a private namespace")


@pytest.mark.parametrize("mode", ["--event-loop", "--reload", "--processes=1"])
def test_runs_complete_in_threads_and_in_children_and_metrics_are_served(stage, mode):
    port = free_port()
    worker = stage.start_worker(mode, f"--metrics-port={port}", launcher=READ_ONLY)

    stage.enqueue("measured_tasks.mail")
    stage.enqueue("read_only_tasks.apart")

    stage.until_all("completed")
    until(lambda: any(key[0] == "mails_total" for key in scrape(port)), "the task's metric is served")
    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 0
    assert "Traceback" not in worker.said()


def test_the_supervisor_ends_a_frozen_task(make_stage):
    stage = make_stage(STOP_GRACE=0.5, LEASE_SECONDS=600)
    stage.start_worker(launcher=READ_ONLY)

    (frozen,) = stage.enqueue("read_only_tasks.freeze")

    until(lambda: stage.run(frozen)["failures"] == 1, "the frozen task has failed")
    stage.until_completed(*stage.enqueue("measured_tasks.mail"))


def test_several_databases_are_served(make_stage, monkeypatch):
    settings, east = "tests.long.processes.two_databases", make_stage()
    stage = make_stage(DATABASES=["default", "east"], DATABASE_FOR_TENANT=f"{settings}.database_for")
    stage.settings = settings
    monkeypatch.setenv("PROCESS_EAST", east.database)

    stage.start_worker(launcher=READ_ONLY)

    for each in (stage, east):
        each.until_completed(*each.enqueue("measured_tasks.mail"))
