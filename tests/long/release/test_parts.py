"""The release check repeats a part only if it has not passed on the files that it depends on."""

import re
import shlex
import shutil
import subprocess

import pytest

from tests.conftest import DEFERRED, VARIANTS
from tests.long import matrix
from tests.long.proof import build
from tests.long.release.__main__ import main
from tests.long.release.dependencies import Tree
from tests.long.release.parts import NAMES, parts
from tests.support.releases import ROOT


@pytest.fixture(scope="module")
def clone(tmp_path_factory):
    """Today's files with the history. Its `make` only fails the proof, until `.cache/fixed` exists."""
    root = tmp_path_factory.mktemp("clone")
    subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, root], check=True)
    for name, content in Tree(ROOT).files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)
    (root / "Makefile").write_text("proof:\n\ttest -e .cache/fixed\n%:\n\ttrue\n")
    return root


@pytest.fixture
def edit(clone):
    """Return a function that changes a file of the clone for this test."""
    originals = {}

    def append(name):
        originals[name] = (clone / name).read_bytes()
        (clone / name).write_bytes(originals[name] + b"\nedited = 1\n")

    yield append
    for name, content in originals.items():
        (clone / name).write_bytes(content)
    shutil.rmtree(clone / ".cache", ignore_errors=True)


def test_the_check_resumes_and_reports_each_parts_minutes(clone, edit, capfd):
    def check(*arguments):
        code = main(arguments, clone)
        said = capfd.readouterr().out
        summary = re.findall(r"^(\S+): (.*) in \d+\.\d min$", said.partition("took")[2], re.MULTILINE)
        return code, re.findall(r"^== (.*)", said, re.MULTILINE), dict(summary)

    assert check() == (1, list(NAMES), dict.fromkeys(NAMES, "passed") | {"proof": "FAILED"})
    (clone / ".cache/fixed").touch()
    assert check() == (0, ["proof"], dict.fromkeys(NAMES, "passed earlier,") | {"proof": "passed"})
    assert check("--part=soak")[:2] == (0, ["soak"])
    edit("tenantfair/conf/rules.py")
    assert check()[:2] == (0, list(NAMES))


def repeated_after(edit, clone, name):
    before = parts(clone)
    edit(name)
    return {each for each, part in parts(clone).items() if part.fingerprint != before[each].fingerprint}


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("docs/tasks/recipes.md", {"recipes"}),
        ("tests/long/processes/test_deaths.py", {"variants"}),
        ("tests/long/matrix.py", {"matrix"}),
        ("CHANGELOG.md", set()),
    ],
)
def test_an_edit_repeats_only_the_parts_that_use_the_file(clone, edit, name, expected):
    assert repeated_after(edit, clone, name) == expected


def test_the_proof_does_not_resume_after_an_edit_of_its_checks(clone, edit):
    before = build.checks(clone)
    edit("tests/admin/test_history.py")
    assert build.checks(clone) == before

    assert "proof" in repeated_after(edit, clone, "tests/long/mutants/judge.py")
    assert build.checks(clone) != before


def test_the_proof_needs_no_repository(tmp_path):
    assert build.checks(tmp_path) == "unknown"


def test_each_file_with_variants_is_in_one_of_the_two_parts(clone):
    known, tests = parts(clone), Tree(clone).tests
    recipes, variants = (
        tests - {word.removeprefix("--ignore=") for word in shlex.split(known[name].arguments)}
        for name in ("recipes", "variants")
    )

    assert "tests/long/application/test_application.py" in recipes
    listed = tuple(f"tests/{path}" for path, _names in VARIANTS + DEFERRED)
    assert recipes ^ variants == recipes | variants == {test for test in tests if test.startswith(listed)}


def test_the_matrix_runs_the_long_slice_on_the_newest_and_with_ci_on_the_oldest_versions():
    tests = ["tests/db", "tests/worker/loop", "tests/long/production"]

    newest, *between, oldest = (
        matrix.beyond_ci(matrix.combination(each), tests) for each in matrix.COMBINATIONS
    )

    assert (newest, between, oldest) == (tests[:2], [["tests/db"]] * 3, ["tests/worker/loop"])
    assert set(matrix.MIDDLE_SLICE) <= set(matrix.SLICE)
