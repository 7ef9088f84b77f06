"""With RESERVE_PROCESS, one command runs the reserved threads in one more worker."""

import os
import signal
import socket
from urllib.request import urlopen

import pytest

from tests.long.processes.stage import is_running, until

SPLIT = {"DEFAULT_MAX_ACTIVE_RUNS": 100, "SHARE": "slots", "RESERVE": 2, "RESERVE_PROCESS": True}


@pytest.fixture(autouse=True)
def split(stage):
    stage.tenantfair |= SPLIT | {"CONCURRENCY": 5, "LEASE_SECONDS": 60}


def reserve(stage, after=None):
    """Return the row of the newest reserve, once that is another process than `after`."""
    sql = (
        "SELECT * FROM tenantfair_workerstatus WHERE reserve = threads AND pid <> %s ORDER BY started_at DESC"
    )
    return until(lambda: stage.query(sql, after or 0), "the reserve reports")[0]


def start_held(stage, gate, tenant):
    (run_id,) = stage.enqueue("hold", str(gate), tenant=tenant)
    return stage.until_started(run_id)[0]


def flood(stage, *options, threads=3):
    """Start a command whose lenders are full. Return it, and the gate that holds their runs."""
    gate = stage.gate()
    stage.enqueue("hold", str(gate), count=20)
    command = stage.start_worker(*options)
    until(lambda: len(stage.ledger.events("start")) >= threads, "the lenders are full")
    return command, gate


@pytest.mark.parametrize(
    ("options", "lenders"),
    [("", 1), ("--processes 2", 2), ("--queue default --event-loop", 1), ("--reload", 1)],
)
def test_a_quiet_run_starts_in_another_process_than_the_flood(stage, options, lenders):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    health = stage.folder / "healthy"
    flags = *options.split(), "--worker-id=w", f"--health-file={health}", f"--metrics-port={port}"
    command, gate = flood(stage, *flags, threads=3 * lenders)

    row = reserve(stage)
    assert (row["worker_id"], row["threads"]) == ("w-reserve", 2 * lenders)
    assert start_held(stage, gate, "quiet")["pid"] == row["pid"]
    until(health.exists, "the health file is touched")
    with urlopen(f"http://127.0.0.1:{port}/metrics") as page:
        assert b'tenantfair_process="reserve"' in page.read()

    gate.open()
    command.signal(signal.SIGTERM)
    assert command.exit_code() == 0


def test_a_batch_waits_for_the_reserves_runs_and_for_what_follows_them(stage):
    command, gate = flood(stage, "--batch", "--drain-timeout=0")
    last = stage.gate()
    start_held(stage, last, "quiet")
    gate.open()
    until(lambda: stage.statuses().get("completed") == 20, "the flood is done")

    stage.until_completed(*stage.enqueue("hold", str(gate), tenant="quiet"))  # a loan
    last.open()

    assert (command.exit_code(), stage.statuses()) == (0, {"completed": 22})


def test_a_dead_reserve_is_replaced_and_its_drain_ends_the_command(stage):
    command, gate = flood(stage)
    quiet = start_held(stage, gate, "quiet")

    os.kill(quiet["pid"], signal.SIGKILL)
    successor = reserve(stage, after=quiet["pid"])
    stage.until_started(quiet["run"], times=2)
    assert is_running(command.worker_pid)

    gate.open()
    stage.query(
        "UPDATE tenantfair_workerstatus SET drain_requested_at = now() WHERE id = %s", successor["id"]
    )
    assert command.exit_code() == 0


def test_the_reserve_outlives_a_dead_lender(stage):
    command, gate = flood(stage)
    quiet = start_held(stage, gate, "quiet")

    os.kill(command.worker_pid, signal.SIGKILL)
    until(lambda: command.said().count("with 3 threads") == 2, "another lender starts")
    gate.open()

    stage.until_completed(quiet["run"])
    assert stage.until_started(quiet["run"]) == [quiet]


@pytest.mark.parametrize("options", ["--max-rss 1M", "--processes 1 --max-tasks 2"])
def test_a_batch_is_finished_by_workers_that_are_used_up(stage, options):
    gate = stage.gate()
    for tenant in "abcdef":
        stage.enqueue("hold", str(gate), tenant=tenant)
    command = stage.start_worker("--batch", *options.split())
    until(lambda: len(stage.ledger.events("start")) == 6, "successors start the rest")
    gate.open()

    assert (command.exit_code(), stage.statuses()) == (0, {"completed": 6})


def test_a_project_that_cannot_be_loaded_twice_ends_the_command_with_the_remedy(stage):
    stage.settings = "tests.long.processes.exclusive"
    command = stage.start_worker(ready=False)

    assert command.exit_code() == 1
    assert 'TENANTFAIR["RESERVE_PROCESS"] = False' in command.said()
