"""The two gates fail when they should."""

import subprocess
import sys

import pytest

from tests.long.release import last_release
from tests.support.releases import ROOT
from tests.support.skips import EXPECTED

# The input of an inner pytest run, with one test for each verdict.
SAMPLE = f"""
import pytest
def test_good(): pass
def test_version(): pytest.skip({EXPECTED[0]!r})
def test_tool(): pytest.skip("needs a tool")
def test_broken(): assert False
@pytest.mark.parametrize("case", ["new", "broken", "old"])
def test_worded(case): assert case == "old"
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


def test_a_test_of_the_last_release_must_pass_or_be_excused(tmp_path):
    run_pytest(tmp_path, SAMPLE, "--junitxml=report.xml")
    allowed = last_release.excused(
        '["reads wording"]\n"test_sample::test_worded" = { why = "a message", error = "new" }'
    )

    assert last_release.judge(tmp_path / "report.xml", allowed) == {
        "passed": ["test_sample::test_good"],
        "excused": ["test_sample::test_worded[new]"],
        "skipped": ["test_sample::test_version"],
        "failed": ["test_sample::test_tool", "test_sample::test_broken", "test_sample::test_worded[broken]"],
        "needlessly excused": ["test_sample::test_worded[old]"],
    }


@pytest.mark.parametrize("excuse", ['"words"', '{ why = "words" }', '{ why = "words", error = ".*" }'])
def test_an_excuse_names_its_error(excuse):
    with pytest.raises(ValueError, match="the text of its `error`"):
        last_release.excused(f'["reads wording"]\ntest = {excuse}')


def test_a_change_on_purpose_is_no_excuse():
    with pytest.raises(ValueError, match="excuses no test"):
        last_release.excused(last_release.EXCUSED.read_text() + '["changed on purpose"]')
