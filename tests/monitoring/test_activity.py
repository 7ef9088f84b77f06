"""The roll-ups of activity add up, stay bounded and are read without gaps."""

from collections import Counter
from datetime import timedelta
from itertools import pairwise

import pytest

from tenantfair.exceptions import InvalidOption
from tenantfair.models import ActivityBucket, FailureBucket
from tenantfair.monitoring import activity, failure_groups, series
from tenantfair.monitoring.activity import MAX_GROUPS, Tally, record

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize(("period", "points", "minutes"), [("hour", 60, 1), ("day", 48, 30)])
def test_a_series_has_no_gaps(period, points, minutes):
    found = series(period)
    assert len(found) == points
    assert {b.start - a.start for a, b in pairwise(found)} == {timedelta(minutes=minutes)}
    assert {point[1:] for point in found} == {(0, 0, 0, 0, None, None)}


def test_tallies_add_up_in_both_periods():
    record(Tally(starts=1, completed=1, total_wait=9, max_wait=9))
    record(Tally(starts=3, retried=2, total_wait=3, max_wait=2, failures=Counter({("a", "E"): 1})))
    record(Tally(starts=10), age=timedelta(hours=3))
    used = [point for point in series("hour") if point.starts]
    assert [sum(column) for column in list(zip(*used, strict=True))[1:5]] == [4, 1, 1, 2]
    assert sum(point.mean_wait * point.starts for point in used) == 12
    assert max(point.max_wait for point in used) == 9
    assert sum(point.starts for point in series("day")) == 14


def test_the_most_frequent_failures_come_first():
    record(Tally(failures=Counter({("a", "E"): 2, ("b's %s", "E"): 3, ("a", "F"): 1})))
    record(Tally(failures=Counter({("a", "E"): 2})), age=timedelta(minutes=10))
    record(Tally(failures=Counter({("old", "E"): 9})), age=timedelta(hours=2))
    assert [group[:3] for group in failure_groups("hour", limit=2)] == [("a", "E", 4), ("b's %s", "E", 3)]
    assert failure_groups("day")[0][:3] == ("old", "E", 9)


def test_groups_beyond_the_limit_are_counted_together():
    for batch in range(3):
        tally = Tally()
        for number in range(MAX_GROUPS + 5):
            tally.add_failure(f"task{batch}.{number}" + "\U0001f600" * 2000, "E")
        assert len(tally.failures) == MAX_GROUPS + 1
        record(tally)
    assert max(Counter(FailureBucket.objects.values_list("seconds", "start")).values()) == MAX_GROUPS + 1
    groups = failure_groups("day", limit=1000)
    assert groups[0].is_other
    assert sum(group.count for group in groups) == 3 * (MAX_GROUPS + 5)


def test_buckets_are_deleted_when_their_period_has_passed():
    for hours in (0, 2, 25):
        record(Tally(failures=Counter({("a", "E"): 1})), age=timedelta(hours=hours))
    activity.prune()
    for model in (ActivityBucket, FailureBucket):
        assert Counter(model.objects.values_list("seconds", flat=True)) == {60: 1, 1800: 2}


@pytest.mark.parametrize(("period", "limit"), [("week", 1), ([], 1), ("day", 0), ("day", "3"), ("day", True)])
def test_bad_arguments_are_refused(period, limit):
    with pytest.raises(InvalidOption):
        failure_groups(period, limit=limit)
