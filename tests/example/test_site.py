"""`make admin`: the site comes up with data and a login, and goes away without a trace."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from contextlib import nullcontext
from io import BytesIO
from pathlib import Path
from urllib.request import urlopen

import psycopg
import pytest
from django.db import connection

from example_project.devserver.processes import Child, ChildFailed
from tests.long.processes.stage import until

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]


def options_in(database: str) -> list[tuple]:
    """Return the tenants that have a scheduling option."""
    with psycopg.connect(**connection.get_connection_params() | {"dbname": database}) as site:
        return site.execute(
            "SELECT scope_key, weight, rate, group_key, paused FROM tenantfair_partition"
            " WHERE weight > 1 OR rate IS NOT NULL OR group_key <> scope_key OR paused ORDER BY 1"
        ).fetchall()


def count_in(database: str, condition: str) -> int:
    with psycopg.connect(**connection.get_connection_params() | {"dbname": database}) as site:
        return site.execute(f"SELECT count(*) FROM tenantfair_run WHERE {condition}").fetchone()[0]


def test_the_site_serves_its_pages_until_it_is_stopped() -> None:
    with subprocess.Popen(
        [sys.executable, "-m", "example_project.devserver", "--port=0", "--noisy=5", "--flood=5"],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as site:
        try:
            assert site.stdout is not None
            address, password, said = "", "", ""
            for line in site.stdout:
                said += line
                if found := re.search(r"^Customers +(\S+)", line):
                    address = found[1]
                if found := re.search(r"user admin, password (\S+)", line):
                    password = found[1]
                if line.startswith("Quit the server"):
                    break

            assert address.startswith("http://127.0.0.1:"), said
            assert len(password) >= 12
            assert options_in(f"tenantfair_site_{site.pid}") == [
                ("noisy", 1, "120/m", None, False),
                ("quiet-01", 3, None, None, False),
                ("quiet-02", 1, None, "reseller", False),
                ("quiet-03", 1, None, "reseller", False),
                ("quiet-04", 1, None, None, True),
            ]
            assert count_in(f"tenantfair_site_{site.pid}", "status = 'failed'") >= 170
            assert count_in(f"tenantfair_site_{site.pid}", "poisoned_at IS NOT NULL") == 1
            is_held = (
                "scope_key IN (SELECT scope_key FROM tenantfair_partition WHERE queue_caps ? 'slow'"
                " AND queue_rates ? 'slow' AND queue_pauses -> 'slow' ? 'held_for')"
            )
            until(
                lambda: count_in(f"tenantfair_site_{site.pid}", is_held),
                "a tenant with limits in a queue is held",
            )
            with urlopen(address, timeout=30) as page:
                assert b'href="/customers/noisy/"' in page.read()
            with urlopen(f"{address}admin/login/", timeout=30) as page:
                assert page.status == 200
        finally:
            site.send_signal(signal.SIGINT)
            rest, _ = site.communicate(timeout=60)

    assert site.returncode == 0
    assert "Stopped" in rest


@pytest.mark.parametrize(
    ("code", "may_finish", "fails"), [(0, True, False), (0, False, True), (75, True, True)]
)
def test_only_a_drained_worker_may_end_beside_the_site(code: int, may_finish: bool, fails: bool) -> None:
    process = subprocess.Popen([sys.executable, "-c", f"raise SystemExit({code})"])
    process.wait()

    with pytest.raises(ChildFailed) if fails else nullcontext():
        Child("worker", process, BytesIO(), BytesIO()).check(may_finish=may_finish)
