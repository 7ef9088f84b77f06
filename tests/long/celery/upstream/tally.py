"""Counts the outcomes of Celery's tests, and decides whether enough have passed."""

from collections import Counter

import pytest

LEAST_PERCENT = 95

# The tests that need a particular broker or result backend, by a part of their id. They are not run.
PARTICULAR = {
    "test_task_redis_result_backend::test_ignoring_result_no_subscriptions": "reads Redis's subscriptions",
    "test_task_redis_result_backend::test_asyncresult_": "reads Redis's subscriptions",
    "test_chord::test_redis_subscribed_channels_leak": "reads Redis's subscriptions",
    "test_chord::test_generator[": "only Redis's backend starts a chord before its generator has ended",
    "test_chord::test_chord_on_error": "reads Redis's keys",
    "test_chord_header_id_duplicated_on_rabbitmq_msg_duplication": "needs RabbitMQ's duplicates",
}


class Tally:
    """Every other test counts, unless it skips itself or Celery expects it to fail."""

    def __init__(self):
        self.outcomes = {}

    def pytest_collection_modifyitems(self, items):
        for item in items:
            if any(part in item.nodeid for part in PARTICULAR):
                self.outcomes[item.nodeid] = "particular"
        items[:] = [item for item in items if item.nodeid not in self.outcomes]

    def pytest_runtest_logreport(self, report):
        if "xfail" in report.keywords:  # some of these fail because a bug of Celery's is absent here
            self.outcomes[report.nodeid] = "xfailed"
        elif report.failed:
            self.outcomes[report.nodeid] = "failed"
        elif self.outcomes.get(report.nodeid) != "failed" and (report.skipped or report.when == "call"):
            self.outcomes[report.nodeid] = report.outcome

    @property
    def percent(self):
        counts = Counter(self.outcomes.values())
        return 100 * counts["passed"] / (counts["passed"] + counts["failed"] or 1)

    def pytest_sessionfinish(self, session):
        if session.exitstatus == pytest.ExitCode.TESTS_FAILED and self.percent >= LEAST_PERCENT:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_unconfigure(self):
        import celery

        counts = Counter(self.outcomes.values())
        print(
            f"Celery {celery.__version__}: {counts['passed']} passed and {counts['failed']} failed,"
            f" {self.percent:.1f} % of at least {LEAST_PERCENT} %.\n"
            f"Not counted: {counts['particular']} need a particular broker or result backend,"
            f" {counts['skipped']} skip themselves, and Celery expects {counts['xfailed']} to fail."
        )
