"""The manual's option for supervisord."""

import os
import re
import shlex
import signal
import subprocess
import sys

from tests.long.processes.ledger import parent_of
from tests.long.processes.stage import is_running, until
from tests.support.docs_pages import DOCS


def test_it_restarts_a_command_that_has_drained(stage):
    def command_pid():
        return parent_of(stage.until_started(*stage.enqueue("quick"))[0]["pid"])

    option = re.search(r"supervisord needs `(.*?)`", (DOCS / "running/deploy.md").read_text())[1]
    (stage.folder / "supervisord.conf").write_text(
        f"[supervisord]\nnodaemon=true\nchildlogdir=.\n[program:worker]\nstartsecs=0\n{option}\n"
        f"command={shlex.join(stage._command('tenantfair_worker'))}\n"
    )
    command = [sys.executable, "-m", "supervisor.supervisord", "-c", "supervisord.conf"]
    with subprocess.Popen(command, cwd=stage.folder, env=stage.environment()) as supervisord:
        try:
            os.kill(first := command_pid(), signal.SIGHUP)
            until(lambda: not is_running(first), "the command ends")

            assert parent_of(command_pid()) == supervisord.pid
        finally:
            supervisord.terminate()
