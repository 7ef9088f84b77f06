"""Closing an era loses no wake-up, and gives the host's transactions no wait and no error."""

import pytest
from django.db import connection, transaction

from tenantfair import claim
from tests.support.claims import Gate, at, open_claim_domain
from tests.support.db import markers
from tests.support.db.rows import in_background, result

pytestmark = pytest.mark.django_db(transaction=True)

ENQUEUE = "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('a', 't', '2025-01-01')"
LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]


@pytest.fixture
def ring():
    with open_claim_domain() as found:
        turn(found)
        yield found


def eras(ring):
    return ring.db.execute("SELECT tenantfair_eras()").fetchone()[0]


def begin(ring):
    ring.db.execute("UPDATE tenantfair_era SET began = -1000000")
    ring.db.execute("SELECT tenantfair_begin_era()")


def turn(ring):
    """Begin an era and close the others. There is no sweep, which would repair a lost wake-up."""
    begin(ring)
    ring.db.execute("SELECT tenantfair_close_eras()")


def eras_of(ring, table):
    return dict(ring.db.execute(f"SELECT era, count(*) FROM tenantfair_{table} GROUP BY 1").fetchall())


def in_transaction(ring, level):
    """Return a session that has a snapshot, and that fails instead of waiting for the test's other ones."""
    host = ring.session()
    # Those never let go meanwhile, but autovacuum takes a brief lock when it truncates a table.
    host.execute("SET lock_timeout = '10s'")
    host.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT FROM tenantfair_run")
    return host


@pytest.mark.parametrize("queues", [None, ["default"]])
def test_nudges_timers_and_expiries_outlive_their_era(ring, queues):
    ring.queued("timer", wake=30)
    ring.claimed("lease")
    assert ring.claim(5).scopes == []
    ring.queued("nudge")

    turn(ring)

    newest, _ = eras(ring)
    assert (eras_of(ring, "nudge"), eras_of(ring, "alarm")) == ({newest: 1}, {newest: 2})
    assert sorted(ring.claim(5, now=at(100), queues=queues).scopes) == ["lease", "nudge", "timer"]


@pytest.mark.parametrize("queues", [None, ["default"]])
def test_tenants_of_different_eras_are_served_in_the_order_of_the_ring(ring, queues):
    for scope in "abcde":
        ring.override(scope, None)
    for scope in "cebad":
        ring.queued(scope)
        begin(ring)

    assert len(eras_of(ring, "nudge")) == 5
    assert ring.claim(5, queues=queues).scopes == list("abcde")


@pytest.mark.parametrize("level", LEVELS)
def test_a_transaction_that_is_older_than_the_era_enqueues(ring, level):
    host = in_transaction(ring, level)
    host.execute(ENQUEUE)
    turn(ring)
    host.execute("COMMIT")

    assert len(eras(ring)) == 2
    assert ring.claim().scopes == ["a"]


@pytest.mark.parametrize("level", LEVELS)
def test_an_open_transaction_keeps_only_the_era_of_its_first_nudge_open(ring, level):
    first = eras(ring)[0]
    host = in_transaction(ring, level)
    host.execute("SET CONSTRAINTS ALL IMMEDIATE")
    for _ in range(3):
        host.execute(ENQUEUE)
        turn(ring)
    host.execute("COMMIT")

    assert eras(ring) == [first + 3, first, 0]
    assert ring.claim().scopes == ["a"]
    turn(ring)
    assert eras(ring) == [first + 4, 0]


def test_a_rollback_to_a_savepoint_gives_the_era_up(ring):
    host = in_transaction(ring, "READ COMMITTED")
    host.execute(f"SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT s; {ENQUEUE}; ROLLBACK TO s")
    turn(ring)
    host.execute(f"{ENQUEUE}; COMMIT")

    assert len(eras(ring)) == 2
    assert ring.claim().scopes == ["a"]


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
@pytest.mark.parametrize("level", LEVELS)
def test_an_enqueue_does_not_wait_while_its_era_is_closed(ring, level, end):
    ring.db.execute("UPDATE tenantfair_era SET began = -1000000")
    closer = ring.holding("SELECT tenantfair_begin_era(), tenantfair_close_eras()")

    in_transaction(ring, level).execute(f"{ENQUEUE}; COMMIT")

    closer.execute(end)
    assert ring.claim().scopes == ["a"]


def test_an_era_that_is_closed_just_before_its_lock_gets_no_nudge(ring):
    ring.replace(markers.with_statement("hold_era", "PERFORM tests_barrier();"))
    gate, host = Gate(ring), ring.session()
    enqueue = in_background(lambda: host.execute(ENQUEUE))
    gate.await_arrival()
    turn(ring)
    gate.open()
    result(enqueue)

    assert ring.claim().scopes == ["a"]


def test_no_row_is_moved_beside_a_claim(ring):
    ring.queued("a")
    before = eras(ring)

    assert ring.while_stopped(lambda: turn(ring), "pick").scopes == ["a"]

    assert eras(ring)[1:] == before


def test_an_era_stays_open_until_its_last_row_is_moved_and_a_bulk_of_timers_is_moved_once(ring):
    ring.db.execute("INSERT INTO tenantfair_nudge SELECT n, 't' FROM generate_series(1, 3000) AS n")
    ring.db.execute(
        "INSERT INTO tenantfair_alarm SELECT n, 't', '2999-01-01' FROM generate_series(1, 2050) AS n"
    )
    begin(ring)

    for still_open in (3, 3, 2):
        ring.db.execute("SELECT tenantfair_close_eras()")
        assert len(eras(ring)) == still_open

    newest = eras(ring)[0]
    assert (eras_of(ring, "nudge"), eras_of(ring, "alarm")) == ({newest: 3000}, {0: 2048, newest: 2})


def test_at_most_eight_eras_are_open(ring):
    for _ in range(10):
        begin(ring)

    assert len(eras(ring)) == 8


def test_a_sweep_in_a_transaction_takes_no_lock(ring):
    begin(ring)

    with transaction.atomic(), connection.cursor() as cursor:
        claim.sweep()
        cursor.execute("SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()")
        assert cursor.rowcount == 0


def test_rows_that_were_restored_without_the_eras_are_taken_over(ring):
    ring.db.execute("TRUNCATE tenantfair_run, tenantfair_schedule, tenantfair_partition")
    ring.queued("a", wake=10**9)
    ring.db.execute("UPDATE tenantfair_alarm SET era = 77")

    claim.sweep()

    assert ring.claim(now=at(10**9)).scopes == ["a"]


def test_the_sweep_repairs_a_due_alarm_of_a_closed_era(ring):
    ring.queued("a", wake=30)
    assert ring.claim().scopes == []
    ring.db.execute("UPDATE tenantfair_alarm SET era = -1")

    assert claim.sweep().lost == 1
    assert ring.claim(now=at(30)).scopes == ["a"]
