"""Behind an old snapshot, a claim reads no other tenant's dead entries, and its own tenant's once."""

import pytest
from django.db import connection
from psycopg import sql

from tenantfair import claim
from tests.claim.plans import LIVE, QUEUED, claim_statement, fill, measured, open_measured_domain
from tests.support.claims import NOW, at

pytestmark = pytest.mark.django_db(transaction=True)

FINISH = (
    "UPDATE tenantfair_run SET status = 'completed', finished_at = now(), claim_token = NULL,"
    " claimed_at = NULL, tenant_admitted_at = NULL WHERE claim_token IS NOT NULL"
)


@pytest.fixture
def ring():
    with open_measured_domain() as found:
        found.policy(cap=300)
        found.options(share="slots")
        yield found


@pytest.fixture
def snapshot(ring):
    holder = ring.session()
    holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    yield
    holder.rollback()


@pytest.mark.parametrize("queues", [None, ["default"]])
def test_a_quiet_tenant_does_not_pay_for_the_runs_of_others(ring, snapshot, queues):
    def pages_for(scope):
        ring.queued(scope)
        idle = sql.SQL("SELECT tenantfair_next_claim_at({}, {}::text[])").format(NOW, queues)
        return measured(ring.db, idle) + measured(ring.db, claim_statement(10, queues))

    fresh = pages_for("early")
    for _ in range(20):
        fill(ring, "'t' || n", QUEUED, 100)
        while ring.claim(100, trace=False).leases:
            ring.db.execute(FINISH)
    ring.db.execute("SELECT pg_stat_force_next_flush()")
    assert pages_for("unswept") > 5 * fresh
    ring.claim()

    claim.sweep()

    assert pages_for("quiet") <= 2 * fresh


def test_an_era_begins_when_enough_rows_have_died(ring):
    def newest_after_deleting(rows):
        with connection.cursor() as cursor:
            cursor.execute(
                "INSERT INTO tenantfair_nudge SELECT n, 't' FROM generate_series(1, %s) AS n", [rows]
            )
            cursor.execute("DELETE FROM tenantfair_nudge")
        claim.sweep()
        return ring.db.execute("SELECT newest FROM tenantfair_era").fetchone()[0]

    first = newest_after_deleting(0)
    assert newest_after_deleting(100) == first + 1
    ring.db.execute("UPDATE tenantfair_era SET carried = 1000000")
    assert newest_after_deleting(100) == first + 1


def entries_read(session):
    found = "SELECT pg_stat_get_xact_tuples_returned(('tenantfair_run_' || %s)::regclass)"
    return [session.execute(found, [index]).fetchone()[0] for index in ("lane", "claimed")]


@pytest.mark.parametrize("running", [0, 3])
def test_the_dead_entries_of_a_flood_are_read_once(ring, snapshot, running):
    ring.queued("flood", 1100, wake=-900)
    for _ in range(4):
        assert len(ring.claim(250, now=at(-800), trace=False).leases) == 250
        ring.db.execute(FINISH)
    fill(ring, "'flood'", LIVE, running)
    ring.queued("quiet")

    with ring.db.transaction():
        before = entries_read(ring.db)
        assert sorted(ring.claim(10).scopes) == ["flood"] * 9 + ["quiet"]
        after = entries_read(ring.db)

    assert [(new - old) // 1000 for new, old in zip(after, before, strict=True)] == [1, 1]


def test_the_runs_that_a_turn_has_read_are_not_lent_by_a_later_call(ring):
    ring.queued("a", 20)

    with ring.db.transaction():
        assert ring.claim(10, reserve=10).scopes == ["a"]
        ring.override("a", 2)
        assert ring.claim(5).scopes == ["a"]
