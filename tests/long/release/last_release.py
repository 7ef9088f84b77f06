"""Runs the last release's own tests against today's package. Arguments go to pytest.

It leaves out the files that today's tests repeat, unless an argument names one, or is `--all`.
A test may fail only if `excused.toml` gives the reason and the error. An excused test must not pass,
and none may be skipped for want of a program.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
import xml.etree.ElementTree as ET
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.long.release import moved_modules
from tests.long.release.dependencies import Tree
from tests.long.release.selection import FROM_TODAY, select
from tests.support.releases import COMMITS, LAST_RELEASE, ROOT
from tests.support.skips import is_expected

EXCUSED = Path(__file__).with_name("excused.toml")
REASONS = ("reads internals", "reads wording", "expected a wrong result")
# Private names that have changed since. The tests are rewritten, or whole files could not be imported.
RENAMED = {
    'calls["tenantfair_plan_turns"]': 'calls["tenantfair_next_turns"]',
    'calls["tenantfair_lease_runs"]': 'calls["tenantfair_lease_picks"]',
    'functions()["tenantfair_walk_sets"]': 'functions()["tenantfair_run_sets"]',
    '"least(v_request.demand, v_limit.room)", "v_request.demand"))': (
        '"least(v_left, (p_call.queue_set).room)", "v_left"))'
    ),
    'tenantfair_outlook, tenantfair_walk"': 'tenantfair_outlook, tenantfair_run_call"',
    "v_demand :=": "p_call.demand_left :=",
    "v_lends := v_lends OR p_request.demand = 2;": (
        "p_call.is_done := (p_call.walk).demand = 2; EXIT WHEN p_call.is_done;"
    ),
    # Stand-ins for django-tenants' connection that lack attributes of the real one.
    '("set_tenant", None), ("schema_name",': '("set_tenant", None), ("tenant", None), ("schema_name",',
    'tenant_connection", lambda: connection)': (
        'tenant_connection", lambda: type("Public", (), {"schema_name": "public"}))'
    ),
}
# These compare the release's own manual and layout with the code. Its manual's examples do run.
LEFT_OUT = (
    "tests/conventions/test_import_direction.py",
    "tests/docs/test_architecture.py",
    "tests/docs/test_pages.py",
    "tests/docs/test_reference.py",
    "tests/docs/test_signatures.py",
)


def excused(text):
    """Return the pattern of the expected error for each test that may fail."""
    sections = tomllib.loads(text)
    if unknown := sections.keys() - REASONS:
        raise ValueError(f"{unknown.pop()!r} excuses no test; the reasons are: {', '.join(REASONS)}")
    excuses = {test: excuse for section in sections.values() for test, excuse in section.items()}
    for test, excuse in excuses.items():
        if not isinstance(excuse, dict) or not excuse.get("why") or re.search(excuse.get("error", ""), ""):
            raise ValueError(f"the excuse of {test} needs `why`, and the text of its `error`")
    return {test: excuse["error"] for test, excuse in excuses.items()}


def check_out(folder):
    """Make a clone of the release with today's package. Its upgrade tests need the history."""
    subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, folder], check=True)
    subprocess.run(["git", "-C", folder, "checkout", "--quiet", COMMITS[LAST_RELEASE]], check=True)
    shutil.rmtree(folder / "tenantfair")
    shutil.copytree(ROOT / "tenantfair", folder / "tenantfair", ignore=shutil.ignore_patterns("__pycache__"))
    for name in FROM_TODAY:
        shutil.copy(ROOT / name, folder / name)
    for path in (folder / "tests").rglob("*.py"):
        text = moved_modules.follow(path.read_text())
        for old, new in RENAMED.items():
            text = text.replace(old, new)
        path.write_text(text)


def judge(report, allowed):
    """Return the tests of a JUnit report by verdict."""
    verdicts = {"passed": [], "excused": [], "skipped": [], "failed": [], "needlessly excused": []}
    for case in ET.parse(report).iter("testcase"):
        test = f"{case.get('classname')}::{case.get('name')}".removeprefix("tests.")
        expected = allowed.get(test) or allowed.get(test.partition("[")[0])
        if errors := [*case.iter("failure"), *case.iter("error")]:
            is_excused = expected and all(re.search(expected, _message(error)) for error in errors)
            verdict = "excused" if is_excused else "failed"
        elif (skip := case.find("skipped")) is not None:
            verdict = "skipped" if is_expected(skip.text) else "failed"
        else:
            verdict = "needlessly excused" if expected else "passed"
        verdicts[verdict].append(test)
    return verdicts


def _message(error):
    """Return an error's own lines. The rest of the report is source code, which any failure would show."""
    return "\n".join([error.get("message"), *re.findall(r"^E +(.*)", error.text or "", re.MULTILINE)])


def repeated_today():
    """Return the release's test files that need not run."""
    release = Tree(ROOT, COMMITS[LAST_RELEASE])
    selected = select(release, Tree(ROOT))
    print(
        f"{len(selected)} of the {len(release.tests)} test files of {LAST_RELEASE} are selected.", flush=True
    )
    return sorted(release.tests - selected)


def main(arguments):
    allowed = excused(EXCUSED.read_text())
    ignored = [*LEFT_OUT, *([] if "--all" in arguments else repeated_today())]
    arguments = [each for each in arguments if each != "--all"]
    with TemporaryDirectory() as folder:
        clone, report = Path(folder, "release"), Path(folder, "report.xml")
        check_out(clone)
        command = [sys.executable, "-m", "pytest", f"--junitxml={report}", *arguments]
        command += [f"--ignore={path}" for path in ignored]
        # A script that a test starts would otherwise find today's example project, which is installed.
        code = subprocess.call(command, cwd=clone, env=os.environ | {"PYTHONPATH": str(clone)})
        if code not in (0, 1):  # pytest has not run all tests
            return code
        verdicts = judge(report, allowed)
    wrong = [f"{name}: {test}" for name in ("failed", "needlessly excused") for test in verdicts[name]]
    print(*wrong, sep="\n")
    print(f"Tests of {LAST_RELEASE}:", ", ".join(f"{len(tests)} {name}" for name, tests in verdicts.items()))
    return 1 if wrong or not verdicts["passed"] else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
