"""Rows of PeriodicTask give one run a tick, whatever is done to them between ticks."""

import json
from collections import Counter
from concurrent.futures import Future
from datetime import timedelta

import pytest
from django.core import serializers
from django.core.exceptions import ValidationError
from django.db import connection
from django.utils import timezone

from tenantfair.exceptions import InvalidPayload
from tenantfair.models import PeriodicTask, Run
from tenantfair.periodic import RowTicker, fire_due, from_rows
from tenantfair.sql import statement
from tests.periodic.support import HERE, at, daily, fired, row

pytestmark = pytest.mark.django_db


def fire(*times):
    for time in times:
        fire_due(using="default", now=at(time))


def test_a_row_fires_once_a_tick_and_once_after_an_outage():
    task = row(args=[3])
    fire("2090-01-01 06:00", "2090-01-01 06:00", "2090-01-02 05:59", "2090-01-09 12:00")
    assert fired() == [("acme", at("2090-01-01 06:00")), ("acme", at("2090-01-09 06:00"))]
    assert Run.objects.first().args == [3]
    task.refresh_from_db()
    assert task.last_tick_at == at("2090-01-09 06:00")


def test_a_row_may_skip_what_it_missed():
    row(missed="skip")
    fire("2090-01-01 06:02", "2090-01-02 06:01")
    assert fired() == [("acme", at("2090-01-02 06:00"))]


@pytest.mark.parametrize("change", [{"name": "other"}, {"cron": "0 6,7 * * *"}])
def test_saving_an_old_copy_does_not_repeat_a_tick(change):
    old = row()
    fire("2090-01-01 06:00")
    vars(old).update(change)
    old.save()
    fire("2090-01-01 06:00")
    assert len(fired()) == 1


@pytest.mark.parametrize(
    ("before", "change", "runs"),
    [({"enabled": False}, {"enabled": True}, 0), ({}, {"every": 10**9 + 1}, 0), ({}, {"name": "other"}, 1)],
)
def test_only_a_new_schedule_or_enabling_forgets_missed_ticks(before, change, runs):
    task = row(every=10**9, open_from=at("2000-01-01 00:00"), check_at=at("2000-01-01 00:00"), **before)
    vars(task).update(change)
    task.save()
    fire_due(using="default")
    assert len(fired()) == runs


def test_a_row_that_is_saved_with_the_new_time_zone_of_the_project_misses_no_tick(settings):
    settings.TIME_ZONE = "UTC"
    task = row(cron="0 6 1 * *", timezone="")
    fire("2090-01-01 06:00")

    settings.TIME_ZONE = "Europe/Berlin"
    task.refresh_from_db()
    task.timezone = settings.TIME_ZONE
    task.save()
    fire("2090-02-01 05:00", "2090-02-01 06:00")

    assert fired() == [("acme", at("2090-01-01 06:00")), ("acme", at("2090-02-01 05:00"))]


def test_a_copy_has_ticks_of_its_own():
    copy = row()
    fire("2090-01-01 06:00")
    copy.refresh_from_db()
    copy.pk, copy.tenant = None, "globex"
    copy.save()
    fire("2090-01-01 06:00")
    assert [tenant for tenant, _ in fired()] == ["acme", "globex"]


def test_a_disabled_row_does_not_fire():
    row(enabled=False)
    fire("2090-01-01 06:00")
    assert fired() == []


def test_bad_rows_stop_no_other_and_keep_their_tick(caplog):
    bad = [{"task": f"{HERE}.not_a_task"}, {"tenant": " secret"}, {"cron": "x"}, {"args": {"a": 1}}] * 10
    PeriodicTask.objects.bulk_create(PeriodicTask(name=str(n), **daily(**each)) for n, each in enumerate(bad))
    row(tenant="globex")

    fire("2090-01-01 06:00")

    assert [tenant for tenant, _ in fired()] == ["globex"]
    assert PeriodicTask.objects.exclude(last_error="").count() == len(caplog.records) == 40
    assert "secret" not in caplog.text
    PeriodicTask.objects.filter(name="0").update(task=f"{HERE}.report")
    fire("2090-01-01 06:01")
    assert fired()[1:] == [("acme", at("2090-01-01 06:00"))]
    assert PeriodicTask.objects.get(name="0").last_error == ""


def test_a_dump_keeps_the_last_tick_and_a_written_fixture_needs_no_state():
    row()
    fire("2090-01-01 06:00")
    dump = json.loads(serializers.serialize("json", PeriodicTask.objects.all()))
    PeriodicTask.objects.all().delete()
    dump.append({"model": "tenantfair.periodictask", "pk": 10**6, "fields": daily(name="a", tenant="globex")})
    for loaded in serializers.deserialize("json", json.dumps(dump)):
        loaded.save()
    fire("2090-01-01 06:00")
    assert [tenant for tenant, _ in fired()] == ["acme", "globex"]


def test_full_clean_names_each_wrong_field():
    with pytest.raises(ValidationError) as raised:
        PeriodicTask(name="a", task="os.system", cron="x").full_clean()
    assert raised.value.message_dict.keys() == {"task", "cron", "tenant"}
    PeriodicTask(name="a", **daily()).full_clean()


def test_an_idle_look_reads_a_few_pages_of_many_rows():
    later = timezone.now() + timedelta(days=1)
    with connection.cursor() as cursor:
        # The first look would also step over the index entries of rows that earlier tests rolled back.
        cursor.execute("TRUNCATE tenantfair_periodictask")
        cursor.execute(
            "INSERT INTO tenantfair_periodictask"
            " (tenant, name, task, cron, timezone, missed, args, kwargs, enabled, last_error, check_at)"
            " SELECT n, '', '', '', '', '', '[]', '{}', n > 10000, '', %s FROM generate_series(1, 20000) n",
            [later],
        )
        cursor.execute("ANALYZE tenantfair_periodictask")
        cursor.execute(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {statement('periodic_next_row')}")
        plan = cursor.fetchone()[0][0]["Plan"]
    assert plan["Shared Hit Blocks"] + plan["Shared Read Blocks"] < 20


def many_rows(tenants, each, **changes):
    columns = {"open_from": at("2090-01-01 06:00"), "check_at": at("2090-01-01 06:00")} | daily(**changes)
    PeriodicTask.objects.bulk_create(
        PeriodicTask(**columns | {"tenant": tenant, "name": str(n)})
        for tenant in tenants
        for n in range(each)
    )


def test_the_rows_of_one_tenant_do_not_crowd_out_anothers():
    many_rows(["loud"], 1000, every=1)
    many_rows(["a-quiet", "quiet"], 1, every=1)
    ticker = RowTicker("default")
    for second in range(5):
        ticker.fire(at("2090-01-01 06:00") + timedelta(seconds=second))
    assert Counter(tenant for tenant, _ in fired()) == {"loud": 125, "a-quiet": 5, "quiet": 5}


def test_each_tenant_has_a_turn_before_any_has_its_next(monkeypatch):
    monkeypatch.setattr(from_rows, "_BATCH", 4)
    many_rows("abcdefghijkl", 3)
    fire("2090-01-01 06:00")
    assert "".join(tenant for tenant, _ in fired()) == "abcdefghijkl" * 3


@pytest.mark.parametrize("is_same_worker", [True, False])
def test_a_backlog_that_was_found_in_time_fires_whole(is_same_worker):
    many_rows("ab", 100, missed="skip")
    ticker, now = RowTicker("default"), at("2090-01-01 06:00")
    while ticker.fire(now) == 0:
        now += timedelta(seconds=50)
        ticker = ticker if is_same_worker else RowTicker("default")
    assert len(fired()) == 200


def test_a_backlog_that_was_found_late_is_skipped_whole():
    many_rows("ab", 100, missed="skip")
    fire("2090-01-01 06:02")
    assert fired() == []
    assert set(PeriodicTask.objects.values_list("check_at", flat=True)) == {at("2090-01-02 06:00")}


def test_a_batch_reads_a_few_pages_however_many_rows_are_due():
    with connection.cursor() as cursor:
        cursor.execute("TRUNCATE tenantfair_periodictask")
        cursor.execute(
            "INSERT INTO tenantfair_periodictask"
            " (tenant, name, task, cron, timezone, missed, args, kwargs, enabled, last_error)"
            " SELECT n / 5000, n, '', '', '', '', '[]', '{}', true, '' FROM generate_series(1, 20000) n"
        )
        cursor.execute("ANALYZE tenantfair_periodictask")
        params = {"now": at("2090-01-01"), "start": "", "limit": 100, "tenants": ["1"], "share": 25}
        for name in ("periodic_oldest_tenants", "periodic_next_tenants", "periodic_read_rows"):
            explain = f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {statement(name)}"
            cursor.execute(explain, params | {"longest_cron": 1, "zone": "UTC"})
            plan = cursor.fetchone()[0][0]["Plan"]
            assert plan["Shared Hit Blocks"] + plan["Shared Read Blocks"] < 120, name


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("change", [{"enabled": False}, {"last_tick_at": at("2090-01-01 06:00")}])
def test_a_row_that_changes_while_its_key_is_computed_does_not_fire_as_it_was(change):
    row(task=f"{HERE}.single")
    key, calls = Future(), []
    ticker = RowTicker("default", start=lambda _, call: calls.append(call) or key)
    ticker.fire(at("2090-01-01 06:00"))
    PeriodicTask.objects.update(**change)
    key.set_result(calls.pop()())
    ticker.fire(at("2090-01-01 06:00"))
    assert (fired(), ticker.is_waiting) == ([], False)


def test_a_key_function_that_raises_costs_only_its_row():
    bad, good = row(task=f"{HERE}.keyed_badly"), row(task=f"{HERE}.single", name="good")
    fire("2090-01-01 06:00")
    for each in (bad, good):
        each.refresh_from_db()
    assert (len(fired()), bad.last_tick_at, good.last_error) == (1, None, "")
    assert "ZeroDivisionError" in bad.last_error


def test_a_cron_expression_has_at_most_500_characters():
    longest = "0," * 245 + "00 * * * *"
    PeriodicTask(name="a", **daily(cron=longest)).full_clean()
    with pytest.raises(ValidationError) as raised:
        PeriodicTask(name="a", **daily(cron=f"0{longest}")).full_clean()
    assert raised.value.message_dict.keys() == {"cron"}

    row(cron="0," * 150_000 + longest)
    fire("2090-01-01 06:00")
    assert PeriodicTask.objects.get().last_error == "'cron' must have at most 500 characters"


def test_very_deep_arguments_get_typed_errors():
    deep = []
    for _ in range(100_000):
        deep = [deep]
    task = PeriodicTask(name="a", **daily(args=deep))
    with pytest.raises(ValidationError) as raised:
        task.full_clean()
    assert raised.value.message_dict.keys() == {"args"}
    with pytest.raises(InvalidPayload, match="nested"):
        task.save()

    row()
    with connection.cursor() as cursor:
        cursor.execute("UPDATE tenantfair_periodictask SET args = %s", ["[" * 12_000 + "]" * 12_000])
    fire("2090-01-01 06:00")
    assert "nested" in PeriodicTask.objects.values_list("last_error", flat=True).get()
