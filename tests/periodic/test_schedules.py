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


@pytest.mark.parametrize(("start", "end"), [("2027-10-02", "2027-10-04"), ("2027-04-03", "2027-04-05")])
def test_no_tick_is_dropped_where_the_clocks_move_by_half_an_hour(start, end):
    zone = ZoneInfo("Australia/Lord_Howe")
    hours = [tick.astimezone(zone).hour for tick in ticks(Cron("0 */6 * * *", zone), start, end)]
    assert hours == [12, 18, 0, 6] * 2


def test_a_step_stays_within_its_range_and_a_day_of_week_needs_no_such_date():
    assert Cron("0 0 1-1/2 * *", BERLIN).after(at("2027-01-01")) == at("2027-01-31 23:00")
    assert Cron("0 0 31 2 MON", BERLIN).after(at("2027-01-01")) == at("2027-01-31 23:00")


def test_the_latest_tick_is_found_after_years():
    latest = Cron("* * * * *", BERLIN).latest(at("2001-01-01 00:00"), at("2030-05-05 10:10:30"))
    assert latest == at("2030-05-05 10:10")
