"""A loading process is given up if it hangs, and not because its CPU is slow."""

import subprocess
import sys
from types import SimpleNamespace

import pytest

from tenantfair.utils.process_table import wants_cpu
from tenantfair.worker.task_processes import launcher
from tests.support.worker_parts import until


@pytest.mark.parametrize(("loading", "answer"), [("while True: pass", "ready"), ("input()", None)])
def test_only_the_time_without_need_of_the_cpu_counts(loading, answer):
    silence = iter([False] * int(3 * launcher.START_SECONDS))
    connection = SimpleNamespace(poll=lambda _: next(silence, True), recv=lambda: "ready")
    command = [sys.executable, "-uSc", f"print()\n{loading}"]

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            until(lambda: wants_cpu(process.pid) == bool(answer), "it computes or waits")
            assert launcher.Launched(process.pid, connection, None).wait_until_ready() == answer
        finally:
            process.kill()
