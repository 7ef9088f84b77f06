"""Counting n runs of one tenant costs n, however they are written: asserted by counts, never by time."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from django.db import connection

from tests.support.db.rows import (
    FINISH_ALL,
    Session,
    assert_exact,
    counts,
    enqueue,
    script,
    sessions,
    without_autovacuum,
)

pytestmark = pytest.mark.slow


@pytest.fixture
def conn(transactional_db: None) -> Iterator[Session]:
    # An idle session reports its counts up to ten seconds late, so those of earlier tests could be measured.
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_stat_force_next_flush()")
    with without_autovacuum(), sessions() as another:
        yield another()


def measured(conn: Session, work: Callable[[], None]) -> tuple[int, int]:
    """Return how many buffers were touched during `work`, commits included, and how many counts moved.

    Those of the app's tables: the database's own total has autovacuum's work on the catalogs in it.
    """

    def reading() -> tuple[int, int]:
        conn.execute("SELECT pg_stat_force_next_flush()")
        return conn.execute("""
            SELECT
                sum(pg_stat_get_blocks_fetched(oid))::bigint,
                (SELECT n_tup_upd FROM pg_stat_user_tables WHERE relname = 'tenantfair_schedule')
            FROM pg_class
            WHERE relname LIKE 'tenantfair%'
        """).fetchone()

    before = reading()
    work()
    after = reading()
    assert after[0] > before[0], "no buffers were counted, and none are within any limit"
    return after[0] - before[0], after[1] - before[1]


def in_batches(conn: Session, number: int) -> None:
    with conn.transaction():
        for _ in range(number // 500):
            enqueue(conn, "a", 500)


def one_by_one(conn: Session, number: int) -> None:
    with conn.transaction():
        for _ in range(number):
            enqueue(conn, "a")


@pytest.mark.parametrize(
    ("write", "few"),
    [(lambda conn, n: enqueue(conn, "a", n), 5_000), (in_batches, 5_000), (one_by_one, 500)],
    ids=["one statement", "batches of 500", "one by one"],
)
def test_enqueueing_is_linear(conn: Session, write: Callable[[Session, int], None], few: int) -> None:
    enqueue(conn, "a")
    enqueue(conn, "b", 70_000)  # so that the indexes have the same height throughout
    few_buffers, few_moves = measured(conn, lambda: write(conn, few))
    many_buffers, many_moves = measured(conn, lambda: write(conn, few * 10))
    assert (few_moves, many_moves) == (1, 1)
    assert many_buffers <= 11 * few_buffers
    assert counts(conn) == {"a": few * 11 + 1, "b": 70_000}


@pytest.mark.parametrize("statement", [FINISH_ALL, "DELETE FROM tenantfair_run"], ids=["finish", "delete"])
def test_finishing_and_deleting_are_linear(conn: Session, statement: str) -> None:
    found = []
    for number in (5_000, 50_000):
        conn.execute("DELETE FROM tenantfair_run")
        conn.execute("VACUUM tenantfair_run")
        enqueue(conn, "a", number)
        found.append(measured(conn, lambda: conn.execute(statement)))
        assert counts(conn) == {"a": 0}
    (few_buffers, few_moves), (many_buffers, many_moves) = found
    assert (few_moves, many_moves) == (1, 1)
    assert many_buffers <= 11 * few_buffers
    assert_exact(conn)


def test_finishing_one_by_one_in_one_transaction_is_linear(conn: Session) -> None:
    found = []
    for number in (500, 5_000):
        conn.execute("DELETE FROM tenantfair_run")
        conn.execute("VACUUM tenantfair_run")
        enqueue(conn, "a", number)
        ids = [row[0] for row in conn.execute("SELECT id FROM tenantfair_run").fetchall()]

        def finish_each(ids: list[int] = ids) -> None:
            with conn.transaction():
                for run in ids:
                    conn.execute(f"{FINISH_ALL} WHERE id = %s", [run])

        found.append(measured(conn, finish_each))
    (few_buffers, few_moves), (many_buffers, many_moves) = found
    assert (few_moves, many_moves) == (1, 1)
    assert many_buffers <= 11 * few_buffers
    assert_exact(conn)


def test_each_scope_of_a_transaction_moves_once(conn: Session) -> None:
    conn.execute(
        "INSERT INTO tenantfair_partition (scope_key) SELECT 't' || n FROM generate_series(0, 99) AS n"
    )

    def work() -> None:
        script(conn, "BEGIN")
        for shift in range(5):
            conn.execute(
                "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)"
                " SELECT 't' || (n + %s) %% 100, 'tests.task', now() FROM generate_series(1, 400) AS n",
                [shift],
            )
        script(
            conn, FINISH_ALL + " WHERE id % 3 = 0", "DELETE FROM tenantfair_run WHERE id % 5 = 0", "COMMIT"
        )

    assert measured(conn, work)[1] == 100
    assert_exact(conn)


def test_cost_of_a_commit_does_not_grow_with_the_ring(conn: Session) -> None:
    """Also for a session whose plans are older than the ring."""
    enqueue(conn, "a")
    conn.execute("VACUUM ANALYZE tenantfair_partition, tenantfair_schedule")

    def three_scopes() -> None:
        conn.execute("BEGIN")
        for tenant in ("a", "b", "c"):
            enqueue(conn, tenant)
        conn.execute("COMMIT")

    three_scopes()
    on_a_small_ring, _ = measured(conn, three_scopes)
    conn.execute(
        "INSERT INTO tenantfair_partition (scope_key) SELECT 't' || n FROM generate_series(1, 20000) AS n"
    )
    on_a_large_ring, moves = measured(conn, three_scopes)
    assert moves == 3
    assert on_a_large_ring <= 2 * on_a_small_ring
