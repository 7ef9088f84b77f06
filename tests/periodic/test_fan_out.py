"""A fan-out commits in pieces, and gives each tenant its tick once whatever happens between them."""

import itertools
from collections import Counter

import pytest
from django.db import connection
from django.db.models import Count

from tenantfair.models import PeriodicTick, Run
from tenantfair.periodic import SettingsTicker, fan_out, fire_due
from tests.moving.support import Killed, killed_at
from tests.periodic.support import HERE, LISTED, at, configure, daily, fired

pytestmark = pytest.mark.django_db

TICK = at("2020-01-01 06:00")


@pytest.fixture(autouse=True)
def entry(settings):
    configure(settings, a=daily(tenants=f"{HERE}.listed"))
    LISTED[:] = "bdfhj"


@pytest.fixture
def in_pairs(monkeypatch):
    monkeypatch.setattr(fan_out, "_PIECE_RUNS", 2)


def tenants():
    return "".join(sorted(tenant for tenant, _ in fired()))


def test_a_piece_locks_the_counts_of_at_most_500_tenants():
    LISTED[:] = range(1200)
    ticker, totals = SettingsTicker("default"), []
    while ticker.fire(TICK) == 0:
        totals.append(Run.objects.count())
    assert totals == [500, 1000, 1200]
    assert Run.objects.aggregate(n=Count("tenant_id", distinct=True)) == {"n": 1200}
    assert PeriodicTick.objects.get().progress is None


@pytest.mark.django_db(transaction=True)
def test_a_kill_before_or_after_any_commit_repeats_and_loses_nothing(in_pairs):
    fire_due(using="default", now=at("2020-01-01 05:00"))
    for point in itertools.count():
        tick = at(f"{2021 + point}-01-01 06:00")
        try:
            with killed_at(point):
                fire_due(using="default", now=tick)
        except Killed:
            fire_due(using="default", now=tick)
        else:
            break
    assert point >= 6  # before and after each of three pieces
    assert set(Counter(fired()).values()) == {1}
    assert len(fired()) == 5 * (point + 1)


def test_two_workers_with_different_lists_share_a_tick(in_pairs):
    first, second = SettingsTicker("default"), SettingsTicker("default")
    first.fire(TICK)
    LISTED[:] = "jihgfedcba"
    while [second.fire(TICK), first.fire(TICK)].count(0):
        pass
    assert tenants() == "bdefhj"


def test_a_tick_that_has_begun_is_finished_before_the_next_even_if_that_is_skipped(settings, in_pairs):
    configure(settings, a=daily(tenants=f"{HERE}.listed", missed="skip"))
    SettingsTicker("default").fire(TICK)
    fire_due(using="default", now=at("2020-01-05 12:00"))
    assert fired() == [(tenant, TICK) for tenant in "bdfhj"]


def test_the_rest_of_a_tick_does_not_fire_when_its_entry_comes_back(settings, in_pairs):
    SettingsTicker("default").fire(TICK)
    for entries, time in (({}, "01 06:01"), ({"a": daily(tenants=f"{HERE}.listed")}, "09 12:00")):
        configure(settings, **entries)
        fire_due(using="default", now=at(f"2020-01-{time}"))
    assert tenants() == "bd"
    fire_due(using="default", now=at("2020-01-10 06:00"))
    assert tenants() == "bbddfhj"


def test_a_large_fan_out_takes_turns_with_other_entries(settings, in_pairs):
    configure(settings, a=daily(tenants=f"{HERE}.listed"), b=daily(tenant="z"))
    SettingsTicker("default").fire(TICK)
    assert tenants() == "bdz"


def test_a_tenant_whose_run_the_database_refuses_costs_no_other_its_tick(settings, caplog):
    configure(settings, a=daily(tenants=f"{HERE}.listed", args=["secret"]))
    with connection.cursor() as cursor:
        cursor.execute("ALTER TABLE tenantfair_run ADD CONSTRAINT not_f CHECK (tenant_id <> 'f')")
        fire_due(using="default", now=TICK)
        assert tenants() == "bdhj"
        assert "IntegrityError" in caplog.text
        assert "secret" not in caplog.text
        cursor.execute("SET CONSTRAINTS ALL IMMEDIATE; ALTER TABLE tenantfair_run DROP CONSTRAINT not_f")
    fire_due(using="default", now=TICK)
    assert tenants() == "bdfhj"
