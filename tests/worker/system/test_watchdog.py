"""The watchdog process renews the leases of a worker whose heartbeat is silent."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from typing import Any

import pytest

from tenantfair.models import Run
from tenantfair.utils.process_table import cpu_time
from tenantfair.worker.connections.own import WorkerConnections
from tenantfair.worker.system.watchdog import Watchdog
from tests.support.factories import LONG_AGO, claimed_lease, policy_in_force
from tests.support.worker_parts import until

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def policy() -> None:
    policy_in_force()


class Worker:
    """A process to be kept for: another Python, which computes or is stopped as the test says."""

    def __enter__(self) -> subprocess.Popen[bytes]:
        self.process = subprocess.Popen([sys.executable, "-c", "while True: pass"])
        return self.process

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()


def test_cpu_time_grows_for_a_process_that_computes_and_stands_for_a_stopped_one() -> None:
    with Worker() as process:
        before = cpu_time(process.pid)
        until(lambda: cpu_time(process.pid) != before, "the CPU time grows")
        process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOWAIT)
        stopped = cpu_time(process.pid)

        assert [cpu_time(process.pid) for _ in range(50)] == [stopped] * 50


def test_a_watchdog_starts_without_the_libraries_that_take_megabytes() -> None:
    code = "import sys, tenantfair.worker.system.watchdog_process; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()

    assert {"django", "psutil", "psycopg"}.isdisjoint(loaded)


@pytest.mark.slow
def test_a_silent_worker_that_computes_has_its_leases_kept() -> None:
    """This process plays the worker that never renews; it is busy, since the test polls."""
    lease = claimed_lease()
    connections_of = WorkerConnections("default", "kept")
    watchdog = Watchdog(
        rows=2, interval=0.1, params=lambda: connections_of.params("default"), worker_id="kept"
    )
    watchdog.write_row(1, lease)
    watchdog.ensure_running()
    try:
        until(lambda: Run.objects.get(run_id=lease.run_id).claimed_at > LONG_AGO, "the watchdog renews")
        watchdog.write_row(1, None)
    finally:
        watchdog.stop()


@pytest.mark.slow
def test_a_watchdog_connects_with_the_parameters_that_hold_by_then() -> None:
    """Credentials that last for minutes: those of the start lead nowhere when the watchdog connects."""
    connections_of = WorkerConnections("default", "rotates")
    fresh = connections_of.params("default")
    given = [{**fresh, "dbname": "no_such_database"}]
    lease = claimed_lease()
    watchdog = Watchdog(rows=2, interval=0.1, params=lambda: given[-1], worker_id="rotates")
    watchdog.ensure_running()
    first = watchdog.pid
    try:
        given.append(fresh)
        watchdog.write_row(1, lease)

        def renewed() -> bool:
            watchdog.ensure_running()
            return Run.objects.get(run_id=lease.run_id).claimed_at > LONG_AGO

        until(renewed, "the watchdog renews")
        assert watchdog.pid == first
    finally:
        watchdog.stop()


def test_a_watchdog_that_does_not_read_is_replaced_and_holds_up_nobody() -> None:
    given = [{"password": "0"}]
    watchdog = Watchdog(rows=1, interval=0.0, params=lambda: given[-1], worker_id="stuck")
    watchdog.ensure_running()
    first = watchdog.pid
    assert first is not None
    os.kill(first, signal.SIGSTOP)
    try:

        def replaced() -> bool:
            given.append({"password": str(len(given)) * 10_000})
            watchdog.ensure_running()
            return watchdog.pid not in {None, first}

        until(replaced, "another watchdog runs")
    finally:
        watchdog.stop()


def test_parameters_that_cannot_be_made_leave_the_watchdog_and_the_worker_alone(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def fail() -> Any:
        raise RuntimeError("no token")

    watchdog = Watchdog(rows=1, interval=60, params=fail, worker_id="fails")
    watchdog.ensure_running()
    watchdog.stop()

    assert [getattr(record, "event", None) for record in caplog.records] == ["keeper_failed"]


def test_a_watchdog_that_dies_is_started_again_and_ends_when_told() -> None:
    watchdog = Watchdog(rows=1, interval=60, params=dict, worker_id="dies")
    try:
        watchdog.ensure_running()
        first = watchdog.pid
        assert first is not None
        os.kill(first, signal.SIGKILL)
        until(lambda: watchdog.pid is None, "the watchdog is seen to be dead")
        watchdog.ensure_running()
        assert watchdog.pid not in {None, first}
    finally:
        watchdog.stop()

    assert watchdog.pid is None
    watchdog.renewed(0.0)
    watchdog.write_row(0, None)


def test_no_password_is_in_the_list_of_processes() -> None:
    watchdog = Watchdog(rows=1, interval=60, params=lambda: {"password": "canary"}, worker_id="secret")
    try:
        watchdog.ensure_running()
        with (
            open(f"/proc/{watchdog.pid}/cmdline") as command,
            open(f"/proc/{watchdog.pid}/environ") as environment,
        ):
            assert "canary" not in command.read() + environment.read()
    finally:
        watchdog.stop()
