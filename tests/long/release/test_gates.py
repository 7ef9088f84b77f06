"""The gates fail on a skip that is not expected."""

import subprocess
import sys

import pytest

from tests.support.releases import ROOT
from tests.support.skips import EXPECTED

# The input of an inner pytest run.
SAMPLE = f"""
import pytest
def test_version(): pytest.skip({EXPECTED[0]!r})
def test_tool(): pytest.skip("needs a tool")
"""


def run_pytest(folder, text, *arguments):
    (folder / "test_sample.py").write_text(text)
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-ptests.support.skips", *arguments]
    return subprocess.call(command, cwd=folder, env=environment)


@pytest.mark.parametrize(
    ("text", "arguments", "code"),
    [
        (SAMPLE, ["-ktest_tool"], 0),
        (SAMPLE, ["-ktest_tool", "--strict-skips"], 1),
        (SAMPLE, ["-ktest_version", "--strict-skips"], 0),
        ("import pytest; pytest.importorskip('absent')", ["--strict-skips"], 2),
    ],
    ids=["lenient", "unexpected", "expected", "module"],
)
def test_only_an_unexpected_skip_fails_a_strict_run(tmp_path, text, arguments, code):
    assert run_pytest(tmp_path, text, *arguments) == code
