"""Rows that every claim and commit rewrites: there is room to do it in place, without new index entries."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tenantfair import policy
from tests.support.db.rows import Session, enqueue, sessions, without_autovacuum

CALLS = 300
CLAIM = """
    SELECT FROM tenantfair_claim(clock_timestamp(), clock_timestamp() - interval '1 hour', 1, 5, NULL, false)
"""


@pytest.fixture
def conn(transactional_db: None) -> Iterator[Session]:
    policy.synchronize()
    with without_autovacuum(), sessions() as another:
        yield another()


def updates(conn: Session, table: str) -> tuple[int, int]:
    """How many rows of `table` were updated so far, and how many of them in place."""
    conn.execute("SELECT pg_stat_force_next_flush()")
    conn.execute("SELECT")  # the flush comes before the next statement
    return conn.execute(
        "SELECT n_tup_upd, n_tup_hot_upd FROM pg_stat_user_tables WHERE relid = %s::regclass", [table]
    ).fetchone()


@pytest.mark.slow
@pytest.mark.parametrize("table", ["tenantfair_policy", "tenantfair_partition", "tenantfair_schedule"])
def test_hot_rows_are_rewritten_in_place(conn: Session, table: str) -> None:
    policy.put_default(CALLS)
    enqueue(conn, "a")
    before = updates(conn, table)
    for _ in range(CALLS):
        enqueue(conn, "a")
        conn.execute(CLAIM)
    after = updates(conn, table)
    done, in_place = after[0] - before[0], after[1] - before[1]
    assert done == (2 * CALLS - 1 if table == "tenantfair_partition" else CALLS)
    assert in_place >= 0.9 * done


def buffers(conn: Session) -> int:
    """Pages that one claim touches."""
    (plan,) = conn.execute(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {CLAIM}").fetchone()
    return sum(plan[0]["Plan"][f"Shared {kind} Blocks"] for kind in ("Hit", "Read"))


def test_claim_stays_cheap_under_an_old_snapshot(conn: Session) -> None:
    """Versions of the policy row that somebody may still see pile up; a claim does not walk past them."""
    policy.put_default(20)
    enqueue(conn, "a", 20)
    conn.execute("SET synchronous_commit = off")
    for _ in range(8):
        conn.execute(CLAIM)
    fresh = buffers(conn)
    with sessions() as another:
        reader = another()
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        reader.execute("SELECT count(*) FROM tenantfair_policy")
        for _ in range(2_000):
            conn.execute("UPDATE tenantfair_policy SET updated_at = clock_timestamp()")
        pages = conn.execute("SELECT pg_relation_size('tenantfair_policy') / 8192").fetchone()[0]
        assert pages >= 20
        assert buffers(conn) <= fresh + 8


def test_text_keys_have_one_index(conn: Session) -> None:
    """An index for patterns, which Django adds to each, would be a second entry per new tenant."""
    patterns = "SELECT relname FROM pg_class WHERE relname ~ '^tenantfair_(partition|schedule|run)_.*_like$'"
    assert conn.execute(patterns).fetchall() == []


def test_a_large_payload_leaves_its_row(conn: Session) -> None:
    """Also one that compression brings below 2 kB, where PostgreSQL by itself would leave it."""
    document = json.dumps([{"id": number, "mail": f"c{number}@example.com"} for number in range(150)])
    for text in ("[]", document):
        conn.execute(
            "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at, args)"
            " VALUES ('a', 'tests.task', now(), %s::jsonb)",
            [text],
        )
    stored = conn.execute("SELECT pg_column_size(args) FROM tenantfair_run ORDER BY id").fetchall()
    assert stored[0][0] < 768 < stored[1][0] < 2_000
    toasted = conn.execute(
        "SELECT pg_relation_size(reltoastrelid) FROM pg_class WHERE oid = 'tenantfair_run'::regclass"
    ).fetchone()
    assert toasted != (0,)
