"""One short soak. `make soak` runs longer ones."""

import subprocess
import sys

import pytest

from tests.long.processes.stage import ROOT, require_init
from tests.long.soak.features.moves import ORDERS


@pytest.mark.alone
@pytest.mark.parametrize(("pool", "as_init"), [("threads", False), ("threads", True), ("processes", True)])
def test_every_feature_at_once_breaks_no_rule(pool, as_init):
    command = [sys.executable, "-m", "tests.long.soak", "--seed=1", "--seconds=20", f"--pool={pool}"]
    if as_init:
        require_init()
        command.append("--init")
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as soak:
        try:
            said, _ = soak.communicate(timeout=600)
        finally:
            soak.terminate()  # not a kill, which would leave its workers running

    assert soak.returncode == 0, said
    for what in ("kill", "kill_child", "stop", "terminate", "restart", *ORDERS, "work", "returned"):
        assert what in said.replace(",", "").split(), said
