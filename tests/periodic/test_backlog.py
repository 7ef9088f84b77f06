"""A tick above its tenant's backlog quota is skipped and logged, and costs no other tenant its tick."""

import pytest

from tenantfair import runs
from tenantfair.models import PeriodicTask, Run
from tenantfair.periodic import fire_due
from tests.periodic.support import HERE, LISTED, at, configure, counting, daily, report, row, single

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def _quota(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "DEFAULT_MAX_BACKLOG": 2}


def fill(tenant, number=2):
    return runs.enqueue_many([runs.NewRun(task=report, tenant_id=tenant)] * number)


def fire(time):
    """Fire, and return the tenant of each run of this tick."""
    fire_due(using="default", now=at(time))
    return sorted(Run.objects.filter(tick=at(time)).values_list("tenant_id", flat=True))


def test_a_fan_out_skips_the_full_tenants_and_does_not_owe_them_the_tick(settings, caplog):
    LISTED[:] = ["a", "full", "secret", "z"]
    configure(settings, a=daily(tenants=f"{HERE}.listed"))
    first, _ = fill("full")
    fill("secret")
    fire("2020-01-01 05:00")

    with counting() as counted:
        assert fire("2020-01-01 06:00") == ["a", "z"]

    assert counted == {"runs": {"new": 2, "full": 2}, "ticks": {"fired": 1}}
    assert [each.event for each in caplog.records if each.levelname != "INFO"] == ["periodic_backlog_full"]
    assert "for 2 tenants" in caplog.text
    assert "secret" not in caplog.text
    runs.cancel(first)
    assert fire("2020-01-01 06:00") == ["a", "z"]
    assert fire("2020-01-02 06:00") == ["a", "full", "z"]


def test_a_tenants_rows_fire_as_far_as_there_is_room():
    for name in "abc":
        row(name=name)
    row(tenant="globex")
    fill("acme", 1)

    with counting() as counted:
        assert fire("2090-01-01 06:00") == ["acme", "globex"]

    assert counted["ticks"] == {"fired": 2, "full": 2}
    assert PeriodicTask.objects.filter(last_error__contains="backlog was full").count() == 2
    Run.objects.filter(tenant_id="acme").delete()
    PeriodicTask.objects.filter(tenant="acme", last_error="").delete()
    assert fire("2090-01-02 06:00") == ["acme", "acme", "globex"]
    assert not PeriodicTask.objects.exclude(last_error="").exists()


@pytest.mark.parametrize(
    ("is_taken", "others", "expected"),
    [
        (True, 1, {"absorbed": 2, "full": 1}),
        (True, 0, {"absorbed": 2, "new": 1}),
        (False, 0, {"absorbed": 1, "new": 2}),
        (False, 2, {"full": 3}),
    ],
)
def test_a_tick_that_a_unique_key_absorbs_needs_no_room(is_taken, others, expected):
    row(name="a", task=f"{HERE}.single")
    row(name="b", task=f"{HERE}.single")
    row(name="c")
    fill("acme", others)
    if is_taken:
        runs.enqueue(single, tenant_id="acme")

    with counting() as counted:
        fire("2090-01-01 06:00")

    assert counted["runs"] == expected
