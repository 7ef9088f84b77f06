"""A schedule is read as people type it, and stored as a worker of 0.2.0 reads it."""

from datetime import timedelta

import pytest
from django.core.exceptions import ValidationError

from tenantfair import checks
from tenantfair.core.cron import normal_form
from tenantfair.models import PeriodicTask
from tenantfair.periodic.entries import read_schedule
from tests.periodic.support import configure, daily, row


@pytest.mark.parametrize(
    ("typed", "plain"),
    [
        ("@daily", "0 0 * * *"),
        (" @Hourly ", "0 * * * *"),
        ("@weekly", "0 0 * * 0"),
        ("@monthly", "0 0 1 * *"),
        ("@annually", "0 0 1 1 *"),
        ("0 8 * * MONDAY", "0 8 * * MON"),
        ("0 8 * Sept-December tues, Thursday#2", "0 8 * Sep-Dec tue,Thu#2"),
        ("0 8 * * Friday\u2013Sunday", "0 8 * * Fri-7"),
        *((text, text) for text in ("0  8 LW may *", "0 8 * * SUN-SUN", "*/5 8-17 * * 5L")),
    ],
)
def test_a_typed_expression_is_the_same_schedule_as_its_plain_form(typed, plain):
    assert normal_form(typed) == plain
    assert str(read_schedule({"cron": typed, "timezone": "UTC"})) == f"{' '.join(plain.upper().split())} UTC"


def test_an_interval_may_be_text():
    assert read_schedule({"every": "15 minutes"}) == read_schedule({"every": 900})


@pytest.mark.django_db
def test_a_row_is_stored_in_plain_form_however_it_is_written():
    row(name="a", cron="@daily")
    row(name="b", every="15m")
    PeriodicTask.objects.bulk_create([PeriodicTask(name="c", **daily(every=timedelta(hours=1)))])
    row(name="d")
    PeriodicTask.objects.filter(name="d").update(cron="0 8 * * MONDAY")

    stored = PeriodicTask.objects.order_by("name").values_list("cron", "every")
    assert list(stored) == [("0 0 * * *", None), ("", 900), ("", 3600), ("0 8 * * MON", None)]


@pytest.mark.django_db
@pytest.mark.parametrize("every", ["1.5s", "6M", "1.000", timedelta(seconds=1.5)])
def test_a_row_refuses_an_interval_that_is_not_whole_seconds(every):
    with pytest.raises(ValidationError, match="every"):
        PeriodicTask(name="a", **daily(every=every)).full_clean()


@pytest.mark.parametrize(
    ("cron", "doubt"),
    [
        ("*/90 * * * *", "'*/90' is not every 90 minutes: the count starts again each hour"),
        ("*/45 * * * *", "'*/45' is not every 45 minutes: the count starts again each hour"),
        ("0 */48 * * *", "'*/48' is not every 48 hours: the count starts again each day"),
        ("0 0 */90 * *", "'*/90' is not every 90 days: the count starts again each month"),
        ("0 0 */14 * *", "'*/14' is not every 14 days: the count starts again each month"),
        ("0 0 1/7 * *", "'1/7' is not every 7 days: the count starts again each month"),
        ("0 9 * * MON/2", "'MON/2' skips no week: it steps through the days of each week"),
        ("0 9 * * 1/2", "'1/2' skips no week: it steps through the days of each week"),
        *(
            (cron, None)
            for cron in (
                "0 9 */2 * *",
                "0 9 * * MON-FRI/2",
                "*/30 */12 * */6 *",
                "*/60 */24 * * *",
                "*/7 * * * *",
                "@daily",
            )
        ),
    ],
)
def test_a_step_that_misleads_is_a_warning(settings, cron, doubt):
    configure(settings, report=daily(cron=cron))

    found = [(message.id, message.msg) for message in checks.check_periodic(None)]

    assert found == ([("tenantfair.W008", f"TENANTFAIR['PERIODIC']['report']: {doubt}")] if doubt else [])
