"""Every mutant applies to today's code and names an existing test, and the judge can tell a survivor."""

import subprocess
import sys
from dataclasses import replace

import pytest

from tests.long.mutants.catalog import MUTANTS
from tests.long.mutants.judge import ROOT, verdicts
from tests.long.mutants.mutant import NotApplicable, PythonFunction, SqlFunction

BY_NAME = {mutant.name: mutant for mutant in MUTANTS}


def test_names_and_changes_are_unique():
    assert len(BY_NAME) == len({mutant.change for mutant in MUTANTS}) == len(MUTANTS)


@pytest.mark.django_db
@pytest.mark.parametrize("name", BY_NAME)
def test_the_mutant_applies(name):
    change = BY_NAME[name].change
    assert change.changed_source() != change.source()
    # Python or PostgreSQL compiles it here.
    with change.applied():
        pass


def test_every_named_test_exists():
    tests = sorted({f"tests/{mutant.test}" for mutant in MUTANTS})
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider", *tests]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_a_change_ignores_white_space_and_matches_whole_words_once():
    class Sample(SqlFunction):
        def source(self):
            return "SELECT least(\n    cap,\n    caps\n), 1, 1"

    assert Sample("f", "least(cap, caps)", "0").changed_source() == "SELECT 0, 1, 1"
    assert "0,\n    caps" in Sample("f", "cap", "0").changed_source()
    for old in ("1", "greatest"):
        with pytest.raises(NotApplicable):
            Sample("f", old, "0").changed_source()


def test_only_an_assertion_that_fails_because_of_the_mutant_is_a_kill():
    cap = BY_NAME["cap"]
    unrelated = PythonFunction("tenantfair.claim.parking.due_work_exists", "== 0", "== 1")
    expected = [
        (cap, "killed"),
        (BY_NAME["fence-complete"], "killed"),
        (BY_NAME["cas-policy"], "killed"),
        (replace(cap, change=unrelated), "survived"),
        (replace(cap, change=replace(cap.change, new="1 / 0 - cardinality")), "error"),
        (replace(cap, change=replace(cap.change, old="no such text")), "error"),
        (replace(cap, test=f"{cap.test}_that_does_not_exist"), "error"),
    ]
    found = list(verdicts([mutant for mutant, _ in expected]))
    assert [(each.mutant, each.outcome) for each in found] == expected, [each.detail for each in found]
