"""The recipes hold together. `day.py` has the assertions."""

import subprocess
import sys

import pytest

from tests.support.docs_pages import ROOT


@pytest.mark.parametrize("seconds", [20, 120], ids=["short", "full"])
def test_rows_are_right_events_keep_their_order_and_the_bystander_is_served(tmp_path, seconds):
    command = [sys.executable, "-m", "tests.long.application", tmp_path, f"--seconds={seconds}"]
    with subprocess.Popen(command, cwd=ROOT) as application:
        try:
            assert application.wait(600) == 0
        finally:
            application.terminate()  # not a kill, which would leave its workers running
