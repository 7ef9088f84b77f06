"""A problem is what no limit explains and a threshold does not allow."""

from collections import Counter
from datetime import timedelta

import pytest

from tenantfair import doctor, monitoring, policy
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Run
from tenantfair.monitoring import Thresholds, activity
from tests.support.factories import claim, worker_status
from tests.support.monitoring.figures import add_runs, ago
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db

MINUTE = timedelta(minutes=1)


def kinds(**thresholds):
    return [problem.kind for problem in monitoring.problems(thresholds=Thresholds(**thresholds))]


def test_workers_are_counted_against_the_least_number():
    assert (kinds(), kinds(min_workers=0), kinds(min_workers=None)) == (["no_worker"], [], [])

    report_worker()

    assert (kinds(), kinds(min_workers=2)) == ([], ["too_few_workers"])


def test_with_every_worker_dead_due_work_is_stalled_and_leases_expire():
    report_worker(seen_at=ago(90))
    add_runs("acme", 3, wake_at=ago(90))
    add_runs("acme", 2, "claimed", claimed_at=ago(90))

    no_worker, stalled, expired = monitoring.problems()

    assert no_worker.message == "No worker is alive. Due runs: 3."
    assert (stalled.kind, stalled.value >= 90, stalled.threshold) == ("stalled", True, 60)
    assert stalled.wait.scope_key == "acme"
    assert "acme" not in stalled.message
    assert (expired.kind, expired.value, expired.threshold) == ("expired_leases", 2, 0)
    assert kinds(min_workers=0, max_stall=60 * MINUTE, max_expired_leases=2) == []


@pytest.mark.parametrize(
    ("lives", "columns", "dead"),
    [
        pytest.param([(300, 200), (195, 100), (95, 40), (9000, 150)], {}, 4, id="each successor dies"),
        pytest.param([(300, 200), (195, 100)], {}, None, id="twice"),
        pytest.param([(9000, 40 + 20 * n) for n in range(40)], {}, None, id="one rolling deployment"),
        pytest.param([(65, 65), (63, 63), (61, 61)], {}, None, id="all killed just after their starts"),
        pytest.param([(300, 200), (195, 100), (95, 40)], {"is_draining": True}, None, id="cut drains"),
        pytest.param([(1300, 1200), (1195, 1100), (1095, 1000)], {}, None, id="over"),
        pytest.param([(300, 200), (195, 100), (95, -600)], {}, None, id="the third is alive"),
    ],
)
def test_workers_that_die_one_after_another_are_a_warning(lives, columns, dead):
    report_worker()
    for started, seen in lives:
        worker_status(started_at=ago(started), seen_at=ago(seen), **columns)

    assert [each.value for each in monitoring.warnings(kinds=["workers_dying"])] == ([dead] if dead else [])
    assert kinds() == []


def test_a_live_worker_that_starts_nothing_is_a_stall():
    report_worker()
    add_runs("acme", wake_at=ago(600))

    assert kinds(max_wait=MINUTE) == ["stalled", "long_wait"]


def test_a_paused_capped_or_rate_limited_tenant_is_no_stall():
    report_worker()
    policy.put_override("capped", 1)
    policy.configure("limited", rate="1/h")
    policy.pause("paused")
    add_runs(["capped", "limited", "paused"], 3, wake_at=ago(3600))
    claim(4)

    assert kinds(max_stall=timedelta(0), max_wait=timedelta(0)) == []


def test_a_capped_tenant_is_no_stall_between_a_finish_and_its_next_start():
    report_worker()
    policy.put_override("capped", 1)
    add_runs("capped", 1, "completed", finished_at=ago(0))
    add_runs("capped", 3, wake_at=ago(3600))
    # In the future, so that the finish is a moment ago however slow the test is.
    Run.objects.filter(status="completed").update(finished_at=ago(-600))

    assert list(monitoring.worst_waits()) == ["at_cap"]
    assert kinds(max_wait=MINUTE) == []

    Run.objects.filter(status="completed").update(finished_at=ago(10))

    assert list(monitoring.worst_waits()) == ["awaiting_turn"]
    assert kinds(max_wait=10 * MINUTE) == []

    Run.objects.filter(status="completed").update(finished_at=ago(120))

    assert kinds(max_wait=MINUTE) == ["stalled", "long_wait"]


def test_a_backlog_that_full_workers_serve_is_a_long_wait_but_no_stall():
    report_worker(busy=4)
    add_runs("flood", 8, wake_at=ago(3600))
    claim(4)

    assert kinds() == kinds(max_wait=120 * MINUTE, max_due=4) == []
    assert kinds(max_wait=MINUTE, max_due=3) == ["long_wait", "backlog"]


def test_a_queue_without_a_worker_is_found_while_its_tenant_is_served_in_another():
    report_worker(queues=["default"])
    add_runs("acme", wake_at=ago(600), queue_name="mail")
    add_runs("acme", 2, wake_at=ago(600))
    claim(1, queues=["default"])

    [problem] = monitoring.problems()

    assert (problem.kind, problem.wait.queue) == ("queue_unserved", "mail")


@pytest.mark.parametrize(
    ("before", "recent", "is_rising"),
    [
        ((0, 0), (170, 0), True),
        ((1, 999), (30, 70), True),
        ((300, 700), (40, 60), False),
        ((0, 1000), (4, 0), False),
        ((0, 0), (10, 9990), False),
        ((500, 0), (0, 10), False),
    ],
)
def test_failures_rise_when_their_part_of_the_finished_runs_does(before, recent, is_rising):
    report_worker()
    for (failed, completed), age in ((before, 30 * MINUTE), (recent, MINUTE)):
        failures = +Counter({("shop.mail", "OSError"): failed})
        activity.record(activity.Tally(completed=completed, failures=failures), age=age)

    assert kinds() == ["failures_rising"] * is_rising
    assert kinds(max_failure_rise=None, max_failures=recent[0]) == []
    assert kinds(max_failure_rise=None, max_failures=0) == ["too_many_failures"] * (recent[0] > 0)


@pytest.mark.parametrize(
    "wrong",
    [{"max_wait": 60}, {"max_stall": -MINUTE}, {"max_due": -1}, {"max_due": True}, {"strict": ["stall"]}],
)
def test_a_wrong_threshold_is_refused(wrong):
    with pytest.raises(InvalidOption, match=next(iter(wrong))):
        Thresholds(**wrong)


def test_only_the_given_kinds_are_looked_for():
    add_runs("acme", wake_at=ago(600))

    assert [problem.kind for problem in monitoring.problems(kinds=["stalled", "slow_run"])] == ["stalled"]
    with pytest.raises(InvalidOption, match="stall'"):
        monitoring.problems(kinds=["stall"])


def running(tenants, seconds, **columns):
    add_runs(list(tenants), 1, "claimed", claimed_at=ago(-600), last_attempted_at=ago(seconds), **columns)


@pytest.mark.parametrize(("busy", "waiting", "expected"), [(4, 1, []), (3, 9, []), (3, 1, ["stalled"])])
@pytest.mark.django_db(transaction=True)
def test_waiting_for_a_turn_while_others_start_is_no_stall(busy, waiting, expected):
    report_worker(busy=busy)
    running("abcd"[:busy], 0)
    add_runs([f"tenant-{number}" for number in range(waiting)], wake_at=ago(600))

    assert kinds() == expected
    assert [each.id for each in doctor.examine().findings if each.id == "stalled"] == expected


def test_starts_on_other_workers_do_not_hide_a_stall_or_its_cause():
    for queue in ("default", "mail"):
        report_worker(busy=4, queues=[queue])
    running("aaaa", 0)
    running("bbbc", 600, queue_name="mail", task_path="shop.mail")
    add_runs("quiet", wake_at=ago(300), queue_name="mail")

    assert [(each.kind, each.held_by, each.task_path) for each in monitoring.problems()] == [
        ("stalled", "b", "shop.mail")
    ]


@pytest.mark.parametrize(
    ("tenants", "minutes", "expected"),
    [
        ("abcd", 3, []),
        ("abcd", 10, ["stalled"]),
        ("abcd", 40, ["stalled"]),
        ("aaaa", 40, []),
        ([None] * 4, 40, ["stalled"]),
    ],
)
def test_with_a_given_limit_tenants_that_hold_the_threads_are_stalled_once_all_runs_are_slow(
    tenants, minutes, expected
):
    report_worker(busy=4)
    running(tenants, 60 * minutes)
    add_runs(list(tenants), wake_at=ago(300))

    assert kinds(max_stall=MINUTE) == expected
