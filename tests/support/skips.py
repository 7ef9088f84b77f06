"""Pytest plugin that fails a run with `--strict-skips` if a test is skipped for want of a tool or a right."""

import pytest

# Parts of the reasons that depend only on the versions under test, or on data that is not ours to ship.
EXPECTED = (
    "@task takes no other keywords",
    "earlier versions evaluate annotations",
    "login triggers need PostgreSQL 17",
    "older interpreters replace the thread",
    "the backport's logger sends no mail",
    "this Python does not show whether a thread has used a thread-local",
    "TENANTFAIR_SWF may name one",
)


def is_expected(reason):
    return any(text in reason for text in EXPECTED)


def pytest_addoption(parser):
    parser.addoption("--strict-skips", action="store_true", help="fail if a test is skipped unexpectedly")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    return _judged((yield), item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return _judged((yield), collector.config)


def _judged(report, config):
    is_skip = report.skipped and not hasattr(report, "wasxfail")
    if is_skip and config.getoption("strict_skips") and not is_expected(reason := report.longrepr[2]):
        report.outcome, report.longrepr = "failed", f"unexpected skip: {reason}"
    return report
