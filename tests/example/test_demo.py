"""The demo from end to end, with small numbers: what it prints, how it ends, that nothing is left of it."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest
from django.db import connection

from example_project.demo.engines import CAP, QUICK_START, THREADS
from tenantfair.conf.values import Settings

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]


@contextmanager
def demo_with(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run the demo on the server that this test run uses; it has ended when the block has."""
    with subprocess.Popen(
        [sys.executable, "-m", "example_project.demo", *arguments],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as demo:
        try:
            yield demo
        finally:
            demo.terminate()


def leftovers(demo: subprocess.Popen[str]) -> list[str]:
    """The databases of a demo that are still there."""
    with psycopg.connect(**connection.get_connection_params() | {"dbname": "postgres"}) as server:
        rows = server.execute(
            "SELECT datname FROM pg_database WHERE datname LIKE %s", [f"tenantfair_demo%{demo.pid}"]
        )
        return [name for (name,) in rows]


def row(output: str, name: str, pattern: str) -> list[float]:
    """Return the numbers in the table row `name`, where each # in `pattern` stands for one."""
    found = re.search(rf"^ +{name} +" + pattern.replace("#", r"([\d.]+)"), output, re.MULTILINE)
    assert found, output
    return [float(number) for number in found.groups()]


def test_the_demo_has_the_default_settings() -> None:
    default = Settings()

    assert default.concurrency == THREADS
    assert (default.default_max_active_runs, default.share) == (CAP, QUICK_START.share)


@pytest.mark.alone
def test_the_demo_shows_its_acts_and_is_certified() -> None:
    with demo_with("--noisy=100", "--quiet=20", "--each=3", "--long=2", "--crashes=20") as demo:
        output, _ = demo.communicate(timeout=900)

    assert demo.returncode == 0, output
    assert "20 threads book them. The cap is 100." in output
    # The runs of one claim start together.
    assert row(output, "FIFO", "# to # ")[0] >= 100 - THREADS
    # One turn for the noisy customer and for each earlier quiet one.
    assert row(output, "tenantfair", "# to # ")[1] <= 20
    long_under_starts, _, _, jain_under_starts = row(output, "starts", "#% +#% to #% +#")
    long_under_slots, _, _, jain_under_slots = row(output, "slots", "#% +#% to #% +#")
    assert long_under_slots < long_under_starts
    assert jain_under_slots > jain_under_starts
    assert "Alone, that tenant drains 32 runs" in output
    assert row(output, "crashing", "# +# +# +#")[:3] == [20, 0, 20]
    assert row(output, "quiet-1", "# +# +#") == [11, 11, 0]
    assert "killed by signal 11 (SIGSEGV)" in output
    assert row(output, "--reserve 0", "# of # +# of #") == [20, 20, 0, 20]
    held, *others = row(output, "--reserve 3", "# of # +# of #")
    assert (17 <= held <= 19, others) == (True, [20, 20, 20])
    assert re.search(r"checked [\d,]+ of the [\d,]+ times", output)
    assert "No cap was exceeded" in output
    assert leftovers(demo) == []


@pytest.mark.parametrize("sign", [signal.SIGTERM, signal.SIGINT])
def test_a_demo_that_is_stopped_leaves_nothing_running(sign: signal.Signals) -> None:
    with demo_with("--noisy=2000", "--workers=2") as demo:
        deadline = time.monotonic() + 120
        while len(children := children_of(demo.pid)) < 2:  # the two workers
            assert demo.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.1)
        assert len(leftovers(demo)) == 1

        demo.send_signal(sign)
        output, _ = demo.communicate(timeout=60)

    assert demo.returncode == 128 + sign, output
    assert "Stopped" in output
    assert leftovers(demo) == []
    assert not [pid for pid in children if is_running(pid)]


def children_of(pid: int) -> list[int]:
    answer = subprocess.run(["ps", "-eo", "pid=,ppid="], check=True, capture_output=True, text=True)
    pairs = (map(int, line.split()) for line in answer.stdout.splitlines())
    return [child for child, parent in pairs if parent == pid]


def is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True
