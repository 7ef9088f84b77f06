"""Entries of PERIODIC give one run for each tick and tenant, and a bad one stops no other."""

import math
from concurrent.futures import Future
from datetime import timedelta

import pytest
from django.urls import reverse

from tenantfair import checks, runs
from tenantfair.models import PeriodicTick, Run
from tenantfair.periodic import SettingsTicker, fan_out, fire_due
from tenantfair.testing import drain
from tests.periodic.support import HERE, LISTED, at, configure, counting, daily, fired, read_tick, row

pytestmark = pytest.mark.django_db


def fire(*times):
    for time in times:
        fire_due(using="default", now=at(time))


def test_each_tick_fires_once_for_each_tenant(settings):
    configure(settings, a=daily(tenants=f"{HERE}.three", kwargs={"days": 7}))
    fire("2020-01-01 05:59:59")
    assert fired() == []

    fire("2020-01-01 06:00", "2020-01-01 06:00", "2020-01-02 05:00", "2020-01-02 06:00:30")

    days = [at("2020-01-01 06:00"), at("2020-01-02 06:00")]
    assert fired() == [(tenant, day) for day in days for tenant in ("acme", "globex", "7")]
    assert Run.objects.first().kwargs == {"days": 7}


def test_a_tick_does_not_fire_again_after_its_runs_are_deleted_or_the_clock_goes_back(settings):
    configure(settings, a=daily())
    fire("2020-01-01 05:00", "2020-01-01 06:00")
    assert Run.objects.all().delete()[0] == 1
    fire("2020-01-01 05:30", "2020-01-01 06:00")
    assert fired() == []


def test_a_new_entry_has_missed_nothing_by_the_database_clock(settings):
    configure(settings, a=daily(every=10**9))
    fire_due(using="default")
    assert fired() == []
    assert PeriodicTick.objects.get().name == "a"


@pytest.mark.parametrize(("missed", "caught_up"), [("once", ["2020-01-09 06:00"]), ("skip", [])])
def test_an_outage_fires_once_or_skips(settings, missed, caught_up):
    configure(settings, a=daily(missed=missed))
    fire("2020-01-01 05:00", "2020-01-09 12:00", "2020-01-09 12:01", "2020-01-10 06:01")
    assert [tick for _, tick in fired()] == [*map(at, caught_up), at("2020-01-10 06:00")]


def test_two_deployments_fire_each_tick_once_and_a_new_schedule_has_no_past(settings):
    old, new = daily(cron="0 6,18 * * *"), daily(cron="0 9,18 * * *", args=[2])
    configure(settings, a=old)
    fire("2020-01-01 06:00")
    for time in ("2020-01-01 12:00", "2020-01-01 18:00", "2020-01-01 19:00"):
        for entry in (new, old, new):
            configure(settings, a=entry)
            fire(time)
    assert [tick for _, tick in fired()] == [at("2020-01-01 06:00"), at("2020-01-01 18:00")]


def test_a_tick_whose_enqueue_fails_stays_open(settings, monkeypatch):
    configure(settings, a=daily())
    with monkeypatch.context() as patch:
        patch.setattr(fan_out, "insert_some", lambda *_, **__: 1 / 0)
        fire("2020-01-01 06:00")
    assert PeriodicTick.objects.get().last_tick_at is None
    fire("2020-01-01 06:05")
    assert fired() == [("acme", at("2020-01-01 06:00"))]


@pytest.mark.parametrize("name", ["raises", "exits", "one_string", "bad_query", "gone"])
def test_a_bad_callable_is_logged_and_stops_no_other_entry(settings, caplog, monkeypatch, name):
    monkeypatch.setattr("tenantfair.periodic.from_settings.jittered", lambda seconds: math.inf)  # no retry
    configure(settings, a=daily(tenants=f"{HERE}.{name}"), b=daily(task=f"{HERE}.gone"), c=None, d=daily())
    fire("2020-01-01 06:00")
    assert fired() == [("acme", at("2020-01-01 06:00"))]
    assert [each.periodic for each in caplog.records if each.event == "periodic_failed"] == [
        "'a'",
        "'b'",
        "'c'",
    ]


def test_the_error_of_a_callable_is_logged_at_a_bounded_length(settings, caplog):
    configure(settings, a=daily(tenants=f"{HERE}.raises_a_novel"))
    fire("2020-01-01 06:00")
    assert "LookupError: xxx" in caplog.text
    assert len(caplog.text) < 50_000


def test_a_callable_that_does_not_return_is_reported_once_and_still_fires(settings, caplog, monkeypatch):
    monkeypatch.setattr("tenantfair.periodic.ticker._STALL_SECONDS", 0)
    configure(settings, a=daily(tenants=f"{HERE}.listed"))
    listing, calls = Future(), []
    ticker = SettingsTicker("default", start=lambda _, call: calls.append(call) or listing)
    for _ in range(3):
        ticker.fire(at("2020-01-01 06:00"))
    assert [each.event for each in caplog.records] == ["periodic_stalled"]

    LISTED[:] = ["acme"]
    listing.set_result(calls.pop()())
    ticker.fire(at("2020-01-01 06:05"))
    assert fired() == [("acme", at("2020-01-01 06:00"))]


def test_bad_and_repeated_tenant_ids_are_left_out(settings, caplog):
    configure(settings, a=daily(tenants=f"{HERE}.untidy"))
    fire("2020-01-01 06:00")
    assert [tenant for tenant, _ in fired()] == ["acme", "globex"]
    assert "3 invalid tenant ids" in caplog.text
    assert "secret" not in caplog.text


def test_an_entry_that_comes_back_waits_for_its_next_tick(settings):
    for entries, time in (({"a": daily()}, "01 05:00"), ({}, "01 05:30"), ({"a": daily()}, "01 07:00")):
        configure(settings, **entries)
        fire(f"2020-01-{time}")
    assert fired() == []
    fire("2020-01-02 09:00")
    assert fired() == [("acme", at("2020-01-02 06:00"))]


def test_a_batch_fires_an_entry_that_the_other_workers_lack(settings):
    for entries, time in (({"a": daily()}, "05:00"), ({}, "05:30"), ({"a": daily()}, "07:00")):
        configure(settings, **entries)
        SettingsTicker("default", is_batch=bool(entries)).fire(at(f"2020-01-01 {time}"))
    assert fired() == [("acme", at("2020-01-01 06:00"))]


@pytest.mark.parametrize(("together_until", "ticks"), [("05:05", 0), ("05:20", 1)])
def test_an_entry_that_only_some_workers_have_keeps_its_tick_while_those_restart(
    settings, together_until, ticks
):
    scheduler = SettingsTicker("default")
    for time in ("05:00", "05:01", together_until):
        configure(settings, a=daily())
        scheduler.fire(at(f"2020-01-01 {time}"))
        configure(settings)
        fire(f"2020-01-01 {time}")

    configure(settings, a=daily())
    fire("2020-01-01 06:01")

    assert len(fired()) == ticks


def test_a_schedule_that_is_changed_back_waits_for_its_next_tick(settings):
    for cron, time in (("0 6 * * *", "05:00"), ("0 9 * * *", "05:30"), ("0 6 * * *", "07:00")):
        configure(settings, a=daily(cron=cron))
        fire(f"2020-01-01 {time}")
    assert fired() == []


@pytest.mark.parametrize("broken", [{"task": f"{HERE}.gone"}, {"cron": "x"}])
def test_an_entry_that_is_broken_for_a_while_keeps_its_tick(settings, broken):
    for changes, time in (({}, "05:00"), (broken, "06:00"), ({}, "07:00")):
        configure(settings, a=daily(**changes))
        fire(f"2020-01-01 {time}")
    assert fired() == [("acme", at("2020-01-01 06:00"))]


def test_a_worker_without_an_entry_costs_one_that_has_it_no_tick(settings):
    having = SettingsTicker("default")
    for time in ("05:59:59", "06:00:01"):
        configure(settings)
        fire(f"2020-01-01 {time}")
        configure(settings, a=daily())
        having.fire(at(f"2020-01-01 {time}"))
    assert fired() == [("acme", at("2020-01-01 06:00"))]


def test_a_poisoned_run_that_has_the_key_is_reported_at_each_tick(settings, caplog):
    caplog.set_level("INFO", "tenantfair.worker")
    configure(settings, a=daily(task=f"{HERE}.single", tenants=f"{HERE}.three"))
    task = row(task=f"{HERE}.single", tenant="row")
    fire("2090-01-01 06:00")
    stuck = Run.objects.filter(tenant_id__in=["acme", "row"])
    stuck.update(wake_at=None, poisoned_at=at("2020-01-01"), poison_reason="max_claim_attempts_exceeded")
    runs.cancel(Run.objects.get(tenant_id="7").run_id)
    caplog.clear()

    with counting() as counted:
        fire("2090-01-02 06:00")

    assert counted == {
        "runs": {"new": 1, "absorbed": 1, "blocked": 2},
        "ticks": {"fired": 1, "blocked": 1},
    }
    blocked = [each.getMessage()[-36:] for each in caplog.records if each.event == "periodic_blocked"]
    assert blocked == [str(run.run_id) for run in stuck.order_by("tenant_id")]
    assert ": 1 runs, and 2 left out" in caplog.text
    assert ": 0 runs, and 1 left out" in caplog.text
    task.refresh_from_db()
    assert blocked[1] in task.last_error

    runs.cancel(blocked[1])
    fire("2090-01-03 06:00")
    task.refresh_from_db()
    assert (task.last_error, fired()[-1]) == ("", ("row", at("2090-01-03 06:00")))


def test_a_task_reads_its_tick_in_each_attempt(settings, admin_client):
    configure(settings, a=daily(task=f"{HERE}.read_tick"))
    row(task=f"{HERE}.read_tick", tenant="row")
    other = runs.enqueue(read_tick, tenant_id="other")
    drain(now=at("2090-01-01 08:00"))

    tick = at("2090-01-01 06:00")
    views = {run.tenant_id: runs.get(run.run_id) for run in Run.objects.all()}
    assert {tenant: (view.tick, view.result) for tenant, view in views.items()} == {
        "acme": (tick, [str(tick)] * 2),
        "row": (tick, [str(tick)] * 2),
        "other": (None, ["None"] * 2),
    }
    for run in Run.objects.all():
        page = admin_client.get(reverse("admin:tenantfair_run_change", args=[run.pk]))
        assert ("field-tick_shown" in page.text) == (run.run_id != other)


def test_drain_fires_and_runs_ticks_only_when_given_a_time(settings):
    configure(settings, a=daily(args=[2]))
    row(args=[3])
    assert drain() == []
    assert sorted(outcome.result for outcome in drain(now=at("2090-01-01 06:00"))) == [2, 3]
    assert drain(now=at("2090-01-01 07:00")) == []


def test_a_unique_key_keeps_ticks_from_overlapping(settings):
    configure(settings, a=daily(task=f"{HERE}.single", tenants=f"{HERE}.three"))
    row(task=f"{HERE}.single", tenant="row")
    fire("2090-01-01 06:00", "2090-01-02 06:00")
    assert fired() == [(tenant, at("2090-01-01 06:00")) for tenant in ("acme", "globex", "7", "row")]


def test_none_is_the_tenantless_scope(settings):
    configure(settings, a=daily(tenant=None, every=timedelta(hours=1)))
    fire("2020-01-01 06:00")
    assert fired() == [(None, at("2020-01-01 06:00"))]


@pytest.mark.parametrize("use_tz", [True, False])
def test_the_repeated_hour_fires_in_the_zone_of_the_project(settings, use_tz):
    settings.TIME_ZONE, settings.USE_TZ = "Europe/Berlin", use_tz
    configure(settings, a=daily(cron="30 2 * * *", timezone=None), b=daily(every=3600, tenant="globex"))
    fire(*(f"2020-10-25 {time}" for time in ("00:00", "00:30", "01:00", "01:10", "01:30", "02:00")))
    assert [tenant for tenant, _ in fired()] == ["globex", "acme", "globex", "globex"]


@pytest.mark.parametrize(
    ("entry", "named"),
    [
        (daily(cron="61 * * * *"), "bad minute"),
        (daily(cron="0 0 30 2 *"), "'cron'"),
        (daily(cron="0 0 6 * * *"), "five fields"),
        (daily(cron="0," * 250 + "0 * * * *"), "at most 500 characters"),
        (daily(task=f"{HERE}.keyed_badly"), "ZeroDivisionError"),
        (daily(cron=None), "'every'"),
        (daily() | {"every": 5}, "not both"),
        *((daily(every=every), "'every'") for every in (0, -1, True, "6M", float("nan"), 1e30)),
        *((daily(timezone=zone), "'timezone'") for zone in ("Mars/Base", "Europe", "../x", "", 1)),
        (daily(task=f"{HERE}.not_a_task"), "not a Task"),
        (daily(tenant=""), "'tenant'"),
        (daily(tenants=f"{HERE}.three") | {"tenant": "acme"}, "not both"),
        ({"task": f"{HERE}.report", "every": 5}, "without a tenant"),
        (daily(tenants=f"{HERE}.REPORT"), "callable"),
        (daily(args="ab"), "'args'"),
        (daily(args=[1, 2]), "too many"),
        (daily(args=[object()]), "'args'"),
        (daily(kwargs={"weeks": 1}), "weeks"),
        (daily(missed="all"), "'missed'"),
        (daily(schedule=5), "'schedule'"),
        (daily(time_zone="UTC"), "Did you mean 'timezone'?"),
        (daily(cron="@reboot"), "the nicknames are @hourly"),
        (daily(cron="0 6 * * MONKEY"), "bad day-of-week"),
        ("text", "dictionary"),
    ],
)
def test_a_bad_entry_is_a_system_check(settings, entry, named):
    configure(settings, good=daily(), bad=entry)
    (message,) = checks.check_periodic(None)
    assert message.id == "tenantfair.E011"
    assert "['bad']" in message.msg
    assert named in message.msg
