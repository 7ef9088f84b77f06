"""The gates fail on a skip that is not expected, and take samples only of the listed tests."""

import subprocess
import sys

import pytest

from tests.support.releases import ROOT
from tests.support.sampling import SAMPLED, left_out, thinned_out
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


def test_a_sample_has_a_quarter_of_each_listed_test_and_all_of_the_others():
    cases = [f"tests/long/processes/test_a.py::test_many[{number}]" for number in range(9)]
    others = [f"tests/install/test_upgrade_from_0_2_0.py::test_it[{number}]" for number in range(9)]
    names = [*cases, *others, "tests/long/processes/test_a.py::test_one"]

    first, second = left_out(names, "0.11.0"), left_out(names, "0.12.0")

    assert first != second
    assert all(len(each) == 6 and each < set(cases) for each in (first, second))


def test_a_thinned_folder_keeps_a_third_of_each_files_tests_with_their_cases():
    many = [f"tests/long/processes/test_a.py::test_{test}[{case}]" for test in range(9) for case in "ab"]
    names = [*many, "tests/long/processes/test_b.py::test_one", *(f"tests/admin/{name}" for name in many)]

    first, second = thinned_out(names, "0.11.0"), thinned_out(names, "0.12.0")

    assert first != second
    assert len(first) == 12
    assert first < set(many)
    assert len({name.partition("[")[0] for name in first}) == 6


def test_each_sampled_path_exists():
    assert [path for path in SAMPLED if not (ROOT / path.partition("::")[0]).exists()] == []
