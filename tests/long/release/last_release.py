"""Runs the last release's own tests against today's package. Arguments go to pytest.

A test may fail only if `excused.toml` gives the reason, and none may be skipped for want of a program.
"""

import os
import shutil
import subprocess
import sys
import tomllib
import xml.etree.ElementTree as ET
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.releases import COMMITS, LAST_RELEASE, ROOT
from tests.support.skips import is_expected

EXCUSED = Path(__file__).with_name("excused.toml")
REASONS = ("reads internals", "reads wording", "expected a wrong result")
# Private names that have changed since. The tests are rewritten, or whole files could not be imported.
RENAMED = {
    "tenantfair.worker.process.supervisor": "tenantfair.worker.supervision.supervisor",
    "tenantfair.worker.process": "tenantfair.worker.system",
    "worker.loop.session_state": "execution.sessions.wrapper",
    "execution import pools": "execution.sessions import pools",
    "execution.turns": "execution.sessions.turns",
    "execution import idle_sessions": "execution.sessions import store as idle_sessions",
    "execution import connections as": "execution.sessions import reuse as",
    "execution.connections import cancel_queries": "execution.sessions.queries import cancel_queries",
    "execution.connections.OpenTransactions": "execution.sessions.transactions.OpenTransactions",
    'monkeypatch.setattr("tenantfair.execution.connections._unresettable", set())': "pass",
    "execution.connections.": "execution.sessions.reuse.",
    'idle_sessions, "LIFETIME': 'idle_sessions.reuse, "LIFETIME',
    "runs.log_facts import report_poisoned": "execution.poisoned import report_poisoned",
    "v_batch_scopes": "v_must_lock",
    "TENANTFAIR_LAUNCHER=": "TENANTFAIR_PROCESS=task:",
    "TENANTFAIR_SUPERVISOR=": "TENANTFAIR_PROCESS=",
    '"TENANTFAIR_LAUNCHER" in os.environ': '"task" in os.environ.get("TENANTFAIR_PROCESS", "")',
    '"tenantfair_admission"': '"tenantfair_admission_since"',
    '"tenantfair_admitted"': '"tenantfair_admitted_since"',
}


def excused(text):
    """Return the ids of the tests that may fail. An id without parameters stands for all its cases."""
    sections = tomllib.loads(text)
    if unknown := sections.keys() - REASONS:
        raise ValueError(f"{unknown.pop()!r} excuses no test; the reasons are: {', '.join(REASONS)}")
    return {test for section in sections.values() for test in section}


def check_out(folder):
    """Make a clone of the release with today's package. Its upgrade tests need the history."""
    subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, folder], check=True)
    subprocess.run(["git", "-C", folder, "checkout", "--quiet", COMMITS[LAST_RELEASE]], check=True)
    shutil.rmtree(folder / "tenantfair")
    shutil.copytree(ROOT / "tenantfair", folder / "tenantfair", ignore=shutil.ignore_patterns("__pycache__"))
    # Its tests of migrations compare their result with this snapshot.
    shutil.copy(ROOT / "tests/sql/schema.sql", folder / "tests/sql")
    for path in (folder / "tests").rglob("*.py"):
        text = path.read_text()
        for old, new in RENAMED.items():
            text = text.replace(old, new)
        path.write_text(text)


def judge(report, allowed):
    """Return the tests of a JUnit report by verdict."""
    verdicts = {"passed": [], "excused": [], "skipped": [], "failed": []}
    for case in ET.parse(report).iter("testcase"):
        test = f"{case.get('classname')}::{case.get('name')}".removeprefix("tests.")
        if case.find("failure") is not None or case.find("error") is not None:
            verdict = "excused" if allowed & {test, test.partition("[")[0]} else "failed"
        elif (skip := case.find("skipped")) is not None:
            verdict = "skipped" if is_expected(skip.text) else "failed"
        else:
            verdict = "passed"
        verdicts[verdict].append(test)
    return verdicts


def main(arguments):
    allowed = excused(EXCUSED.read_text())
    with TemporaryDirectory() as folder:
        clone, report = Path(folder, "release"), Path(folder, "report.xml")
        check_out(clone)
        command = [sys.executable, "-m", "pytest", f"--junitxml={report}", *arguments]
        # A script that a test starts would otherwise find today's example project, which is installed.
        code = subprocess.call(command, cwd=clone, env=os.environ | {"PYTHONPATH": str(clone)})
        if code not in (0, 1):  # pytest has not run all tests
            return code
        verdicts = judge(report, allowed)
    for test in verdicts["failed"]:
        print(f"not excused: {test}")
    print(f"Tests of {LAST_RELEASE}:", ", ".join(f"{len(tests)} {name}" for name, tests in verdicts.items()))
    return 1 if verdicts["failed"] or not verdicts["passed"] else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
