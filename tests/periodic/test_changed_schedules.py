"""A change of `TIME_ZONE`, or of a row by `update()`, loses no tick and fires none twice."""

from datetime import timedelta

import pytest

from tenantfair.models import PeriodicTask
from tenantfair.periodic import RowTicker, fire_due
from tests.periodic.support import at, configure, daily, fired, row

pytestmark = pytest.mark.django_db


def fire_hourly(start, end):
    now = at(start)
    while now <= at(end):
        fire_due(using="default", now=now)
        now += timedelta(hours=1)


def ticks():
    return [f"{tick:%m-%d %H:%M}" for _, tick in fired()]


@pytest.mark.parametrize("kind", ["row", "entry"])
@pytest.mark.parametrize(
    ("old", "changed_at", "new", "expected"),
    [
        ("UTC", "2020-01-31 12:00", "Europe/Berlin", "01-31 23:00"),
        ("UTC", "2020-01-31 18:00", "Asia/Tokyo", "01-31 15:00"),  # it has passed there
        ("Asia/Tokyo", "2020-01-31 12:00", "UTC", "02-01 00:00"),
        ("Asia/Tokyo", "2020-01-31 18:00", "UTC", "01-31 15:00"),  # it has fired already
    ],
)
def test_a_fixed_time_fires_once_across_a_change_of_zone(settings, kind, old, changed_at, new, expected):
    settings.TIME_ZONE = old
    if kind == "row":
        row(cron="0 0 1 * *", timezone="", open_from=at("2020-01-30 00:00"), check_at=at("2020-01-30 00:00"))
    else:
        configure(settings, a=daily(cron="0 0 1 * *", timezone=None))
    fire_hourly("2020-01-31 10:00", changed_at)

    settings.TIME_ZONE = new
    fire_hourly(changed_at, "2020-02-01 01:00")

    assert ticks() == [expected]


def test_an_hourly_row_goes_on_without_a_gap(settings):
    settings.TIME_ZONE = "Asia/Tokyo"
    row(cron="0 * * * *", timezone="", open_from=at("2090-01-01 00:00"))
    fire_hourly("2090-01-01 00:00", "2090-01-01 01:00")

    settings.TIME_ZONE = "UTC"
    fire_hourly("2090-01-01 01:00", "2090-01-01 03:00")

    assert ticks() == [f"01-01 0{hour}:00" for hour in range(4)]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"cron": "0 8 * * *"}, ["01-01 08:00"]),
        ({"cron": "", "every": 4 * 3600}, ["01-01 08:00"]),
        ({"timezone": "America/Sao_Paulo"}, []),
        ({"cron": "0 8 * * *", "last_schedule": None}, ["01-01 08:00"]),  # as the last release leaves it
        ({"last_schedule": None}, []),
    ],
)
def test_a_running_worker_notices_an_update(change, expected):
    row(cron="0 6 1 1 *", open_from=at("2090-01-01 00:00"))
    ticker = RowTicker("default")
    ticker.fire(at("2090-01-01 06:00"))

    PeriodicTask.objects.update(**change)
    for hour in (7, 8, 9):
        if not ticker.rest(now := at(f"2090-01-01 0{hour}:00"), PeriodicTask.objects.get().check_at):
            ticker.fire(now)

    assert ticks() == ["01-01 06:00", *expected]


def test_an_unchanged_row_is_not_written_between_its_ticks():
    row(open_from=at("2090-01-01 00:00"))
    fire_due(using="default", now=at("2090-01-01 06:00"))
    place = PeriodicTask.objects.extra(select={"place": "ctid::text"}).values_list("place")
    before = place.get()

    fire_hourly("2090-01-01 07:00", "2090-01-01 09:00")

    assert place.get() == before
