"""Overload is told from an import, and the dashboard shows arrivals and the time to drain."""

from datetime import UTC, datetime, timedelta

import pytest

from tenantfair import monitoring, policy, runs
from tenantfair.monitoring import activity
from tenantfair.monitoring.backlog import Backlog
from tenantfair.monitoring.trend import Trend
from tests.support.admin_pages import DASHBOARD_URL, page_of
from tests.support.factories import claim, policy_in_force, worker_status
from tests.support.monitoring.figures import add_runs, ago, take_a_pass, were_due


def trend(numbers, age=0):
    return Trend([(60 * minute, due) for minute, due in enumerate(numbers)], 60 * (len(numbers) - 1) + age)


@pytest.mark.parametrize(
    ("numbers", "growth", "is_shrinking", "minutes_left"),
    [
        pytest.param([], 0, False, None, id="never counted"),
        pytest.param(range(0, 330, 30), 30, False, None, id="overload"),
        pytest.param(range(0, 150, 30), 0, False, None, id="too short to tell"),
        pytest.param(range(11), 0, False, None, id="too small to tell"),
        pytest.param([*range(6), *range(5000, 5005)], 0, False, None, id="one jump"),
        pytest.param([0] * 8 + [5000, 4900, 4800], 0, False, 48, id="a new import"),
        pytest.param(range(5000, 3900, -100), 0, True, 40, id="an older import"),
        pytest.param([900, 400, 0, 0, 0, 0, 40, 80, 120], 0, False, None, id="growing after an import"),
        pytest.param([900, 600, 300, 310, 320, 330], 0, False, None, id="growing below the peak"),
        pytest.param([900, 600, 300, 300, 300, 300], 0, False, None, id="standing below the peak"),
        pytest.param([500] * 11, 0, False, None, id="standing"),
    ],
)
def test_the_trend_of_a_backlog(numbers, growth, is_shrinking, minutes_left):
    found, stale = trend(numbers), trend(numbers, age=3600)

    assert (found.growth, found.is_shrinking) == (growth, is_shrinking)
    assert found.time_to_drain == (minutes_left and timedelta(minutes=minutes_left))
    assert (stale.growth, stale.is_shrinking, stale.time_to_drain) == (0, False, None)


def test_arrivals_are_the_starts_plus_the_growth():
    minutes = [datetime.fromtimestamp(60 * minute, UTC) for minute in (-5, 0, 1, 2, 60)]

    assert [trend([0, 100, 80, 0]).arrivals(at, 60, 30) for at in minutes] == [None, 130, 10, None, None]


def test_the_history_covers_a_day_and_stays_small():
    backlog = Backlog()
    for second in range(0, 100_000, 45):
        backlog.remember(second, 1)

    assert len(backlog.history) < 120
    assert 86_400 < second - backlog.history[0][0] <= 90_000


@pytest.mark.django_db
@pytest.mark.parametrize("use_tz", [True, False])
def test_the_dashboard_shows_arrivals_and_the_time_to_drain(admin_client, settings, use_tz):
    settings.USE_TZ, settings.TIME_ZONE = use_tz, "Asia/Tokyo"
    policy_in_force()
    worker = worker_status(busy=4, seen_at=ago(-3600))
    add_runs("acme", 24, wake_at=ago(0))
    were_due(range(44, 24, -2))
    take_a_pass()
    activity.record(activity.Tally(starts=30), age=timedelta(minutes=5))

    response = admin_client.get(DASHBOARD_URL)

    assert "Due 24 drains in about 12 min" in page_of(response).text
    assert ("28", "30") in [row[1:3] for row in response.context["activity"]["rows"]]
    worker.delete()
    assert "drains in" not in page_of(admin_client.get(DASHBOARD_URL)).text


@pytest.mark.django_db
@pytest.mark.parametrize(("options", "cause"), [({}, "at_cap"), ({"rate": "1/h"}, "rate_limited")])
def test_a_backlog_that_grows_at_a_limit_does_not_ask_for_workers(options, cause):
    policy_in_force()
    worker_status(threads=20)
    policy.configure("acme", weight=2, **options)
    add_runs("acme", 50, wake_at=ago(200))
    claim(20)
    were_due(range(0, 40, 4))

    assert [(each.kind, each.wait.cause) for each in monitoring.warnings()] == [("long_at_cap", cause)]


@pytest.mark.parametrize("gap", [500, 1500, 20_000])
@pytest.mark.parametrize("since", [0, 60])
def test_one_burst_after_a_time_without_workers_is_no_growth(gap, since):
    counts = [(-60, 0), (0, 0), (gap, 5000), (gap + since + 1, 5001)]

    assert Trend(counts, gap + since + 1).growth == 0


@pytest.mark.parametrize(("cancels", "arrived"), [([(90, 5000)], 230), ([(90, None)], None), ([], None)])
def test_a_cancel_does_not_lower_the_arrivals(cancels, arrived):
    found = trend([5000, 5200, 400, 600])

    minutes = [found.arrivals(datetime.fromtimestamp(at, UTC), 60, 30, cancels) for at in (0, 60, 120)]

    assert minutes == [230, arrived, 230]


@pytest.mark.django_db
def test_the_history_says_how_many_due_runs_were_cancelled():
    policy_in_force()
    for filters in ({"state": "due"}, {"tenant_id": "acme"}):
        add_runs("acme", 3, wake_at=ago(5))
        runs.cancel_many(**{"tenant_id": runs.ALL_TENANTS} | filters)

    found = activity.cancels_since(datetime.now(UTC) - timedelta(hours=1), using="default")

    assert [number for _at, number in found] == [None, 3]


def test_arrivals_are_unknown_while_no_worker_counted():
    found = Trend([(0, 0), (1500, 50), (1560, 60)], 1560)

    assert [found.arrivals(datetime.fromtimestamp(at, UTC), 60, 0) for at in (600, 1500)] == [None, 10]


def test_a_slow_survey_still_shows_growth():
    assert Trend([(at, at) for at in range(0, 2001, 400)], 2000).growth == 60
