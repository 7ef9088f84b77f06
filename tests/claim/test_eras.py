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
def domain():
    with open_claim_domain() as found:
        turn(found)
        yield found


def eras(domain):
    return domain.db.execute("SELECT tenantfair_eras()").fetchone()[0]


def begin(domain):
    domain.db.execute("UPDATE tenantfair_era SET began = -1000000")
    domain.db.execute("SELECT tenantfair_begin_era()")


def turn(domain):
    """Begin an era and close the others. There is no sweep, which would repair a lost wake-up."""
    begin(domain)
    domain.db.execute("SELECT tenantfair_close_eras()")


def eras_of(domain, table):
    return dict(domain.db.execute(f"SELECT era, count(*) FROM tenantfair_{table} GROUP BY 1").fetchall())


def in_transaction(domain, level):
    """Return a session that has a snapshot, and that fails instead of waiting."""
    host = domain.session()
    host.execute(f"BEGIN ISOLATION LEVEL {level}; SET LOCAL lock_timeout = 1; SELECT FROM tenantfair_run")
    return host


@pytest.mark.parametrize("queues", [None, ["default"]])
def test_nudges_timers_and_expiries_outlive_their_era(domain, queues):
    domain.queued("timer", wake=30)
    domain.claimed("lease")
    assert domain.claim(5).scopes == []
    domain.queued("nudge")

    turn(domain)

    newest, _ = eras(domain)
    assert (eras_of(domain, "nudge"), eras_of(domain, "alarm")) == ({newest: 1}, {newest: 2})
    assert sorted(domain.claim(5, now=at(100), queues=queues).scopes) == ["lease", "nudge", "timer"]


@pytest.mark.parametrize("queues", [None, ["default"]])
def test_tenants_of_different_eras_are_served_in_the_order_of_the_ring(domain, queues):
    for scope in "abcde":
        domain.override(scope, None)
    for scope in "cebad":
        domain.queued(scope)
        begin(domain)

    assert len(eras_of(domain, "nudge")) == 5
    assert domain.claim(5, queues=queues).scopes == list("abcde")


@pytest.mark.parametrize("level", LEVELS)
def test_a_transaction_that_is_older_than_the_era_enqueues(domain, level):
    host = in_transaction(domain, level)
    host.execute(ENQUEUE)
    turn(domain)
    host.execute("COMMIT")

    assert len(eras(domain)) == 2
    assert domain.claim().scopes == ["a"]


@pytest.mark.parametrize("level", LEVELS)
def test_an_open_transaction_keeps_only_the_era_of_its_first_nudge_open(domain, level):
    first = eras(domain)[0]
    host = in_transaction(domain, level)
    host.execute("SET CONSTRAINTS ALL IMMEDIATE")
    for _ in range(3):
        host.execute(ENQUEUE)
        turn(domain)
    host.execute("COMMIT")

    assert eras(domain) == [first + 3, first, 0]
    assert domain.claim().scopes == ["a"]
    turn(domain)
    assert eras(domain) == [first + 4, 0]


def test_a_rollback_to_a_savepoint_gives_the_era_up(domain):
    host = in_transaction(domain, "READ COMMITTED")
    host.execute(f"SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT s; {ENQUEUE}; ROLLBACK TO s")
    turn(domain)
    host.execute(f"{ENQUEUE}; COMMIT")

    assert len(eras(domain)) == 2
    assert domain.claim().scopes == ["a"]


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
@pytest.mark.parametrize("level", LEVELS)
def test_an_enqueue_does_not_wait_while_its_era_is_closed(domain, level, end):
    domain.db.execute("UPDATE tenantfair_era SET began = -1000000")
    closer = domain.holding("SELECT tenantfair_begin_era(), tenantfair_close_eras()")

    in_transaction(domain, level).execute(f"{ENQUEUE}; COMMIT")

    closer.execute(end)
    assert domain.claim().scopes == ["a"]


def test_an_era_that_is_closed_just_before_its_lock_gets_no_nudge(domain):
    domain.replace(markers.with_statement("hold_era", "PERFORM tests_barrier();"))
    gate, host = Gate(domain), domain.session()
    enqueue = in_background(lambda: host.execute(ENQUEUE))
    gate.await_arrival()
    turn(domain)
    gate.open()
    result(enqueue)

    assert domain.claim().scopes == ["a"]


def test_no_row_is_moved_beside_a_claim(domain):
    domain.queued("a")
    before = eras(domain)

    assert domain.while_stopped(lambda: turn(domain), "pick").scopes == ["a"]

    assert eras(domain)[1:] == before


def test_an_era_stays_open_until_its_last_row_is_moved_and_a_bulk_of_timers_is_moved_once(domain):
    domain.db.execute("INSERT INTO tenantfair_nudge SELECT n, 't' FROM generate_series(1, 3000) AS n")
    domain.db.execute(
        "INSERT INTO tenantfair_alarm SELECT n, 't', '2999-01-01' FROM generate_series(1, 2050) AS n"
    )
    begin(domain)

    for still_open in (3, 3, 2):
        domain.db.execute("SELECT tenantfair_close_eras()")
        assert len(eras(domain)) == still_open

    newest = eras(domain)[0]
    assert (eras_of(domain, "nudge"), eras_of(domain, "alarm")) == ({newest: 3000}, {0: 2048, newest: 2})


def test_at_most_eight_eras_are_open(domain):
    for _ in range(10):
        begin(domain)

    assert len(eras(domain)) == 8


def test_a_sweep_in_a_transaction_takes_no_lock(domain):
    begin(domain)

    with transaction.atomic(), connection.cursor() as cursor:
        claim.sweep()
        cursor.execute("SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()")
        assert cursor.rowcount == 0


def test_rows_that_were_restored_without_the_eras_are_taken_over(domain):
    domain.db.execute("TRUNCATE tenantfair_run, tenantfair_schedule, tenantfair_partition")
    domain.queued("a", wake=10**9)
    domain.db.execute("UPDATE tenantfair_alarm SET era = 77")

    claim.sweep()

    assert domain.claim(now=at(10**9)).scopes == ["a"]


def test_the_sweep_repairs_a_due_alarm_of_a_closed_era(domain):
    domain.queued("a", wake=30)
    assert domain.claim().scopes == []
    domain.db.execute("UPDATE tenantfair_alarm SET era = -1")

    assert claim.sweep().lost == 1
    assert domain.claim(now=at(30)).scopes == ["a"]
