"""The ticks of a schedule, on both nights of daylight saving too."""

from datetime import timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from tenantfair.periodic.schedules import Cron, Every
from tests.periodic.support import at

BERLIN = ZoneInfo("Europe/Berlin")


def ticks(schedule, start, end):
    found = [schedule.first_from(at(start))]
    while found[-1] <= at(end):
        found.append(schedule.after(found[-1]))
    return found[:-1]


def test_a_time_that_the_clocks_skip_fires_when_they_jump():
    found = ticks(Cron("30 2 * * *", BERLIN), "2027-03-27 00:00", "2027-03-29 12:00")
    assert found == [at("2027-03-27 01:30"), at("2027-03-28 01:00"), at("2027-03-29 00:30")]


def test_a_time_that_the_clocks_repeat_fires_the_first_time_only():
    schedule = Cron("30 2 * * *", BERLIN)
    found = ticks(schedule, "2027-10-30 00:00", "2027-11-01 12:00")
    assert found == [at("2027-10-30 00:30"), at("2027-10-31 00:30"), at("2027-11-01 01:30")]
    assert schedule.after(at("2027-10-31 01:10")) == at("2027-11-01 01:30")


@pytest.mark.parametrize("day", ["2027-03-28", "2027-10-31"])
def test_an_hourly_expression_fires_every_real_hour(day):
    found = ticks(Cron("15 * * * *", BERLIN), f"{day} 00:00", f"{day} 04:00")
    assert [later - earlier for earlier, later in pairwise(found)] == [timedelta(hours=1)] * 3


@pytest.mark.parametrize("day", ["2027-03-28", "2027-10-31"])
@pytest.mark.parametrize(
    "schedule",
    [Cron("0,30 2,3 * * *", BERLIN), Cron("*/20 * * * *", BERLIN), Every(timedelta(seconds=777))],
    ids=str,
)
def test_the_latest_tick_is_the_one_that_a_walk_ends_at(schedule, day):
    walked = ticks(schedule, f"{day} 00:00", f"{day} 04:00")
    for minutes in range(0, 240, 10):
        end = at(f"{day} 00:00") + timedelta(minutes=minutes)
        expected = max((tick for tick in walked if tick <= end), default=None)
        assert schedule.latest(at(f"{day} 00:00"), end) == expected


def test_the_latest_tick_is_found_after_years():
    latest = Cron("* * * * *", BERLIN).latest(at("2001-01-01 00:00"), at("2030-05-05 10:10:30"))
    assert latest == at("2030-05-05 10:10")
