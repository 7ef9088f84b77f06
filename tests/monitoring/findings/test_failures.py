"""Failures are a problem for as long as they last, and no longer."""

from collections import Counter
from datetime import timedelta

import pytest

from tenantfair import monitoring, policy, runs
from tenantfair.models import Partition, Run
from tenantfair.monitoring import Thresholds, activity
from tenantfair.monitoring.findings import failures
from tenantfair.testing import drain
from tests.support.monitoring.figures import add_runs, ago
from tests.support.monitoring.worker_rows import report_worker

ERRORS = [{"exception_class_path": "builtins.OSError", "traceback": "secret"}]
# The time of a lease that never expires.
LIVE = ago(-86_400)
EVERY_MINUTE = range(50)


@pytest.fixture(autouse=True)
def worker(db):
    report_worker()
    policy.put_override("acme", 10)


def found(**arguments):
    return {problem.kind: problem for problem in monitoring.problems(**arguments)}


def of_tenant(tenant):
    return found(figures=monitoring.read(among=Partition.objects.filter(pk=tenant)))


def fail(minutes_ago, tenant="acme", **columns):
    for minutes in minutes_ago:
        add_runs(tenant, 1, "failed", finished_at=ago(60 * minutes), errors=ERRORS, **columns)


@pytest.mark.parametrize(
    ("minutes_ago", "completed", "is_failing"),
    [
        pytest.param([*EVERY_MINUTE] * 2, 0, True, id="all fail, and have for long"),
        pytest.param([0] * 6, 100, True, id="six in a hundred"),
        pytest.param([0] * 5, 100, False, id="five in a hundred"),
        pytest.param([0] * 4, 0, False, id="too few"),
        pytest.param([7] * 20, 0, False, id="stopped"),
        pytest.param([9, 19, 29, 39, 49], 0, True, id="rare, and the next is not due yet"),
        pytest.param([30, 35, 40, 45, 50], 0, False, id="rare, and stopped"),
    ],
)
def test_a_share_of_failures_is_a_problem_while_runs_fail(minutes_ago, completed, is_failing):
    fail(minutes_ago)
    add_runs("acme", completed, "completed", finished_at=ago(0))

    assert ("runs_failing" in found()) == ("runs_failing" in of_tenant("acme")) == is_failing
    assert not found(thresholds=Thresholds(max_failure_percent=None, max_failure_rise=None))


def test_it_names_the_commonest_task_and_its_error_but_no_tenant():
    fail([1] * 5, task_path="shop.sync")
    fail([0], task_path="shop.mail")

    problem = found()["runs_failing"]

    assert problem.message == (
        "Failed lately: 6 of 6 finished runs, more than 5 %. Most often shop.sync, with builtins.OSError."
    )
    assert not of_tenant("globex")


def test_a_task_whose_runs_all_fail_is_found_among_many_that_complete():
    add_runs("acme", 200, "completed", finished_at=ago(120))
    activity.record(activity.Tally(completed=200))
    fail([1] * 5, task_path="shop.sync")
    assert found()["runs_failing"].task_path == "shop.sync"

    add_runs("acme", 1, "completed", finished_at=ago(0), task_path="shop.sync")
    assert not found()


def test_completed_runs_count_after_they_were_pruned():
    fail([0] * 5)
    activity.record(activity.Tally(completed=1000))

    assert not found()


def test_more_failures_than_are_examined_are_compared_with_their_own_time(monkeypatch):
    monkeypatch.setattr(failures, "EXAMINED", 5)
    fail([0] * 5 + [3] * 20)
    add_runs("acme", 100, "completed", finished_at=ago(120))

    assert found()["runs_failing"].is_lower_bound


def test_a_retry_that_completes_ends_the_problem_at_once():
    fail([0] * 6)
    activity.record(activity.Tally(failures=Counter({("tests.support.tasks.add", "builtins.OSError"): 6})))
    assert found().keys() == {"failures_rising", "runs_failing"}

    for run in Run.objects.all():
        runs.retry(run.run_id)
    drain()

    assert not found()


@pytest.mark.parametrize(
    ("state", "columns", "kind"),
    [
        ("scheduled", {"failures": 4}, "retry_loop"),
        ("claimed", {"failures": 4, "claimed_at": LIVE}, "retry_loop"),
        ("scheduled", {"failures": 700, "worker_ids": ["w"] * 32}, "retry_loop"),
        ("scheduled", {"claim_abandons": 1}, "task_not_runnable"),
        ("scheduled", {"claim_abandons": 1, "failures": 4}, "task_not_runnable"),
        ("poisoned", {"failures": 4}, "runs_poisoned"),
        ("scheduled", {"failures": 3}, None),
        ("scheduled", {"failures": 4, "worker_ids": ["w"] * 9}, None),
        ("claimed", {"claim_abandons": 1, "claimed_at": LIVE}, None),
        ("waiting", {"failures": 4}, None),
        ("completed", {"failures": 4}, None),
    ],
)
def test_a_run_that_gets_nowhere_is_a_problem_until_it_ends(state, columns, kind):
    add_runs("acme", 1, state, errors=ERRORS, **columns)

    for problems in (found(), of_tenant("acme")):
        assert {name: each.error for name, each in problems.items()} == (
            {kind: "builtins.OSError"} if kind else {}
        )
    assert not of_tenant("globex")

    if kind:
        runs.cancel(Run.objects.get().run_id)
        assert not found()


def test_a_loop_is_found_behind_any_number_of_other_runs(monkeypatch):
    monkeypatch.setattr(failures, "EXAMINED", 3)
    add_runs("aaa", 10, "scheduled", failures=1)
    add_runs("zzz", 1, "scheduled", failures=4, wake_at=ago(-timedelta(days=9).total_seconds()))

    assert found()["retry_loop"].scope_key == "zzz"
