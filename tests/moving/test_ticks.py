"""A tenant gets each tick once, in whichever order its move, the map and each database's firing come."""

import itertools
import threading
from datetime import timedelta

import pytest
from django.db import connections
from django.db.backends.signals import connection_created
from django.db.migrations.loader import MigrationLoader

from tenantfair.claim import claim_due
from tenantfair.db import Database
from tenantfair.models import PeriodicTick, Run
from tenantfair.periodic import fire_due
from tenantfair.worker import Worker
from tests.moving.support import BOTH, ECHO, Killed, enqueue, forward, killed_at, move, periodic
from tests.periodic.support import HERE, LISTED, at
from tests.support.db.many_databases import EAST, PLACED, down
from tests.support.worker_parts import GATES, running, until

ENTRY = {"task": ECHO, "every": 0.1, "tenants": f"{HERE}.listed"}


@pytest.fixture
def tenants(east, settings):
    """Yields new tenants on `default`. The latest is the only one that the entry lists."""
    settings.TENANTFAIR |= {"PERIODIC": {"a": ENTRY}}
    PeriodicTick.objects.using(east).all().delete()
    for alias in BOTH:
        PeriodicTick.objects.using(alias).create(name="a", schedules={"every 0.1": "2000-01-01T00:00Z"})

    def new(number):
        LISTED[:] = [tenant := f"t{number}"]
        enqueue(tenant)
        return tenant

    return map(new, itertools.count())


@pytest.fixture
def threads_may_connect(east, django_db_blocker):
    with django_db_blocker.unblock():
        yield


def next_tick():
    """Return a tick that is later than all that has happened, once it has come."""
    database = Database("default")
    now = database.now()
    tick = now + timedelta(microseconds=100_000 - now.microsecond % 100_000)
    until(lambda: database.now() >= tick, "the tick is due")
    return tick


def fire(alias, tick, tenant, mapped):
    PLACED[tenant] = mapped
    fire_due(using=alias, now=tick)


def ticks_of(tenant):
    stored = (Run.objects.using(alias).filter(tenant_id=tenant).exclude(tick=None) for alias in BOTH)
    return sorted(
        tick for _, tick in {each for runs in stored for each in runs.values_list("run_id", "tick")}
    )


@pytest.mark.slow
@pytest.mark.parametrize("stage", ["unmoved", "held", "moved", "moved back"])
def test_workers_that_disagree_about_the_map_fire_a_tick_once(tenants, stage):
    tenant, expected = next(tenants), []
    if stage != "unmoved":
        move(tenant, hold_only=stage == "held")
    if stage == "moved back":
        move(tenant, source=EAST, target="default")
    for maps in itertools.product(BOTH, repeat=2):
        expected.append(next_tick())
        for alias, mapped in zip(BOTH, maps, strict=True):
            fire(alias, expected[-1], tenant, mapped)
    home = EAST if stage == "moved" else "default"
    assert ticks_of(tenant) == expected
    assert Run.objects.using(home).exclude(tick=None).count() == 4


@pytest.mark.parametrize("there_and_back", [False, True])
@pytest.mark.parametrize("order", [BOTH, BOTH[::-1]], ids="-".join)
def test_a_move_between_the_two_firings_of_a_tick_changes_nothing(tenants, order, there_and_back):
    tenant, tick = next(tenants), next_tick()
    fire(order[0], tick, tenant, "default")
    move(tenant)
    if there_and_back:
        move(tenant, source=EAST, target="default")
    fire(order[1], tick, tenant, EAST)
    forward()
    assert ticks_of(tenant) == [tick]
    assert Run.objects.using("default" if there_and_back else EAST).filter(tick=tick).exists()


@pytest.mark.slow
def test_a_move_that_is_killed_while_it_begins_doubles_and_loses_no_tick(tenants):
    for point in range(3, 8):
        tenant = next(tenants)
        with pytest.raises(Killed), killed_at(point):
            move(tenant)
        tick = next_tick()
        for alias in (EAST, "default", EAST):
            fire(alias, tick, tenant, alias)
        assert ticks_of(tenant) == [tick], point


def test_a_database_that_is_down_costs_only_the_ticks_of_tenants_that_move_from_it(tenants):
    tenant = next(tenants)
    move(tenant, hold_only=True)
    enqueue("emca", using=EAST)
    LISTED.extend(["emca", "eve"])
    tick = next_tick()
    with down("default"):
        fire(EAST, tick, tenant, EAST)
    assert [ticks_of(each) for each in LISTED] == [[], [tick], [tick]]
    for alias in BOTH:
        fire(alias, tick, tenant, EAST)
    assert [ticks_of(each) for each in LISTED] == [[tick]] * 3


def test_a_moving_tenant_gets_only_the_latest_tick_of_an_outage(tenants, caplog):
    tenant = next(tenants)
    move(tenant, hold_only=True)
    enqueue("emca", using=EAST)
    LISTED.append("emca")
    ticks = [next_tick(), next_tick()]
    with down("default"):
        for tick in ticks:
            fire(EAST, tick, tenant, EAST)
    for alias in BOTH:
        fire(alias, ticks[-1], tenant, EAST)
    assert (ticks_of(tenant), ticks_of("emca")) == (ticks[-1:], ticks)
    assert "periodic_dropped" in {record.event for record in caplog.records}


@pytest.mark.parametrize(("away", "home"), [("default", EAST), (EAST, "default")])
def test_a_busy_tenant_needs_its_old_database_no_longer_after_the_move(tenants, away, home):
    tenant = next(tenants)
    move(tenant)
    if home == "default":
        move(tenant, source=EAST, target="default")
    tick = next_tick() + timedelta(minutes=1)
    assert claim_due(1, using=home, now=tick).leases
    with down(away):
        fire(home, tick, tenant, home)
    assert ticks_of(tenant) == [tick]
    fire(away, tick, tenant, away)
    assert ticks_of(tenant) == [tick]


def test_the_migration_records_the_arrival_of_a_tenant_that_0_2_0_has_moved(tenants):
    move(tenant := next(tenants))
    Database(EAST).raw("UPDATE tenantfair_partition SET move_state = move_state - 'arrived_at'")
    with connections[EAST].schema_editor() as editor:
        loader, key = MigrationLoader(None, replace_migrations=False), ("tenantfair", "0013_functions")
        loader.get_migration(*key).apply(loader.project_state(key), editor)
    tick = next_tick() + timedelta(minutes=1)
    assert claim_due(1, using=EAST, now=tick).leases
    with down("default"):
        fire(EAST, tick, tenant, EAST)
    assert ticks_of(tenant) == [tick]


def test_a_row_fires_where_its_tenant_is_whatever_the_map_says(east):
    enqueue("acme")
    periodic()
    PLACED["acme"] = east
    fire_due(using="default", now=at("2090-01-01"))
    assert [Run.objects.using(alias).exclude(tick=None).count() for alias in BOTH] == [1, 0]


def map_by_query(tenant):
    with connections[EAST].cursor() as cursor:
        cursor.execute("SELECT %s", [EAST if tenant.startswith("e") else "default"])
        return cursor.fetchone()[0]


def test_a_map_whose_database_is_down_stops_no_tenant_that_this_one_knows(tenants, settings):
    tenant = next(tenants)
    periodic(tenant)
    LISTED.append("new")
    settings.TENANTFAIR |= {"DATABASE_FOR_TENANT": f"{__name__}.map_by_query"}
    tick = at("2090-01-01")
    with down(EAST):
        fire_due(using="default", now=tick)
    assert (ticks_of(tenant), ticks_of("new")) == ([tick, tick], [])
    fire_due(using="default", now=tick)
    assert (ticks_of(tenant), ticks_of("new")) == ([tick, tick], [tick])


@pytest.mark.slow
@pytest.mark.usefixtures("threads_may_connect")
def test_ticks_that_need_another_database_go_on_after_its_connections_are_lost(east, settings):
    entries = {"a": {"task": ECHO, "every": 0.1, "tenant": "acme"}}
    settings.TENANTFAIR |= {"PERIODIC": entries, "DATABASE_FOR_TENANT": f"{__name__}.map_by_query"}
    periodic("emca", every=1)

    def counts():
        return [Run.objects.using(alias).count() for alias in BOTH]

    with running(Worker(using="default", interval=0.05)), connections[east].cursor() as cursor:
        until(lambda: all(counts()), "both fire")
        cursor.execute(
            "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity"
            " WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> ALL (%s)",
            [[connections[alias].connection.info.backend_pid for alias in BOTH]],
        )
        before = counts()
        until(lambda: all(now > then for now, then in zip(counts(), before, strict=True)), "both fire again")


@pytest.mark.slow
@pytest.mark.usefixtures("threads_may_connect")
def test_a_database_that_does_not_answer_delays_no_row_of_another(east):
    def hang(sender, connection, **_):
        if connection.alias == east and threading.current_thread() is not threading.main_thread():
            GATES["connecting"].set()
            GATES.wait("answer")

    for tenant in ("acme", *(f"e{number}" for number in range(6))):
        enqueue(tenant, using=east if tenant != "acme" else "default")
        periodic(tenant, every=1)
    connection_created.connect(hang)
    try:
        with running(Worker(using="default", interval=0.05)):
            GATES.wait("connecting")
            before = len(ticks_of("acme"))
            until(lambda: len(ticks_of("acme")) > before + 1, "the row of this database goes on")
            GATES["answer"].set()
            until(lambda: ticks_of("e5"), "the others follow")
    finally:
        connection_created.disconnect(hang)
