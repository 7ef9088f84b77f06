"""A tick passes over what another transaction has locked, and fires it afterwards.

Each lock lasts until the test ends it, and the test's own session has no lock timeout.
"""

from contextlib import contextmanager
from datetime import timedelta

import pytest
from django.db import connection, transaction

from tenantfair import runs
from tenantfair.models import Partition, PeriodicTask, Run
from tenantfair.periodic import RowTicker, fire_due
from tests.periodic.support import HERE, LISTED, at, configure, counting, daily, fired, row, single
from tests.support.db.rows import connect

pytestmark = pytest.mark.django_db(transaction=True)

SINGLE = f"{HERE}.single"
TICK = at("2090-01-01 06:00")
ENQUEUE = f"INSERT INTO tenantfair_run (tenant_id, task_path, unique_key, wake_at) VALUES ('b', '{SINGLE}', 'only', now())"  # noqa: E501
LOCKS = {
    "key": ENQUEUE,
    "count": "SELECT FROM tenantfair_schedule WHERE scope_key = 'b' FOR UPDATE",
    "new tenant": "INSERT INTO tenantfair_partition (scope_key) VALUES ('b')",
}


@contextmanager
def locked(statement, *, commits=False):
    with connect() as session, session.transaction(force_rollback=not commits):
        session.execute(statement)
        yield


def fire(seconds):
    fire_due(using="default", now=TICK + timedelta(seconds=seconds))


@pytest.fixture(params=["entry", "rows"])
def three_tenants(request, settings):
    if request.param == "entry":
        LISTED[:] = "abc"
        configure(settings, a=daily(task=SINGLE, tenants=f"{HERE}.listed", missed="skip"))
    else:
        for tenant in "abc":
            row(task=SINGLE, tenant=tenant, missed="skip")


@pytest.mark.parametrize("lock", LOCKS)
def test_a_locked_tenant_delays_only_its_own_run(three_tenants, lock):
    if lock == "count":
        Partition.objects.create(scope_key="b")
    with locked(LOCKS[lock]):
        fire(0)
        assert fired() == [("a", TICK), ("c", TICK)]
    fire(600)
    fire(601)
    assert fired() == [("a", TICK), ("c", TICK), ("b", TICK)]


def test_a_key_that_is_committed_meanwhile_absorbs_the_tick(three_tenants):
    with counting() as counted:
        with locked(ENQUEUE, commits=True):
            fire(0)
        fire(2)
    assert counted["runs"] == {"new": 2, "absorbed": 1}


def test_a_tenant_that_stays_locked_gets_the_latest_tick_and_the_others_each_one(three_tenants, caplog):
    day = 86_400
    with locked(ENQUEUE):
        for seconds in (0, day):
            fire(seconds)
            for run in Run.objects.filter(finished_at=None):
                runs.cancel(run.run_id)
    fire(day + 2)
    ticks = sorted((run.tenant_id, (run.tick - TICK).days) for run in Run.objects.all())
    assert ticks == [("a", 0), ("a", 1), ("b", 1), ("c", 0), ("c", 1)]
    assert {"periodic_busy", "periodic_dropped"} & {record.event for record in caplog.records}


def test_a_tenant_that_is_owed_a_tick_gets_it_even_if_no_worker_looks_before_the_next(settings):
    LISTED[:] = "ab"
    configure(settings, a=daily(tenants=f"{HERE}.listed"))
    with locked(LOCKS["new tenant"]):
        fire(0)
    fire(86_400)
    assert [(tenant, (tick - TICK).days) for tenant, tick in fired()] == [
        ("a", 0),
        ("b", 0),
        ("a", 1),
        ("b", 1),
    ]


def test_many_locked_keys_keep_no_tenant_behind_them_from_its_tick(settings):
    LISTED[:] = [*range(60), "z"]
    configure(settings, a=daily(task=SINGLE, tenants=f"{HERE}.listed"))
    with locked(ENQUEUE.replace("VALUES ('b',", "SELECT generate_series(0, 59),").removesuffix(")")):
        fire(0)
        assert fired() == [("z", TICK)]
    fire(1)
    assert sorted(fired()) == sorted((str(tenant), TICK) for tenant in LISTED)


def test_a_row_that_is_locked_for_minutes_delays_no_other_and_is_not_skipped():
    first = row(missed="skip")
    row(tenant="globex")
    ticker = RowTicker("default")
    with locked(f"SELECT FROM tenantfair_periodictask WHERE id = {first.pk} FOR UPDATE"):
        for seconds in (0, 50, 100):
            ticker.fire(TICK + timedelta(seconds=seconds))
        assert fired() == [("globex", TICK)]
    ticker.fire(TICK + timedelta(seconds=150))
    assert fired() == [("globex", TICK), ("acme", TICK)]


def test_a_locked_table_of_rows_stops_no_entry(settings):
    configure(settings, a=daily())
    with locked(f"LOCK TABLE {PeriodicTask._meta.db_table}"):
        fire(0)
    assert fired() == [("acme", TICK)]


def test_the_lock_timeout_of_a_callers_transaction_is_kept(settings):
    configure(settings, a=daily(task=single.module_path))
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET LOCAL lock_timeout = '7s'")
        fire(0)
        cursor.execute("SHOW lock_timeout")
        assert (cursor.fetchone(), len(fired())) == (("7s",), 1)
