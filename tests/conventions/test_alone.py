"""A test with the mark `alone` has the machine to itself."""

import subprocess
import sys

import pytest

from tests.support.releases import ROOT

pytestmark = pytest.mark.slow

SAMPLE = """
import pytest

@pytest.mark.parametrize("number", range(40))
@pytest.mark.parametrize("kind", ["plain", pytest.param("alone", marks=pytest.mark.alone)])
def test_work(kind, number):
    with open("events", "a", buffering=1) as events:
        events.write(f"{kind}\\n")
        sum(range(300_000))
        events.write("end\\n")
"""


def test_no_other_test_runs_beside_it(tmp_path):
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = alone")
    command = [sys.executable, "-m", "pytest", "-n2", "-pxdist.plugin", "-ptests.support.alone"]
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    subprocess.run([*command, "--basetemp=temp"], cwd=tmp_path, env=environment, timeout=300, check=True)

    running = []
    for event in (tmp_path / "events").read_text().split():
        running = running[1:] if event == "end" else [*running, event]
        assert running == ["alone"] or "alone" not in running
