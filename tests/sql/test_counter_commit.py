"""The count moves once, at commit, and comes back with every kind of rollback."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import psycopg
import pytest
from psycopg import errors

from tests.support.db.rows import (
    FINISH_ALL,
    Session,
    assert_exact,
    counts,
    enqueue,
    insert_run,
    script,
    sessions,
)

ENQUEUE = "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('a', 'tests.task', now())"


@pytest.fixture
def session(transactional_db: None) -> Iterator[Callable[..., Session]]:
    with sessions() as another:
        yield another


@pytest.fixture
def other(session: Callable[..., Session]) -> Session:
    """Somebody who sees only what is committed."""
    return session()


@pytest.fixture
def conn(session: Callable[..., Session]) -> Session:
    return session()


def test_count_appears_at_commit_together_with_its_run(conn: Session, other: Session) -> None:
    conn.execute("BEGIN")
    enqueue(conn, "a", 3)
    assert counts(other) == {}
    conn.execute("COMMIT")
    assert counts(other) == {"a": 3}
    assert_exact(other)


def test_count_is_visible_in_its_own_transaction_after_a_fold(conn: Session) -> None:
    script(conn, "BEGIN", ENQUEUE, "SELECT tenantfair_fold()")
    assert counts(conn) == {"a": 1}
    conn.execute("ROLLBACK")
    assert counts(conn) == {}


def test_rollback_leaves_neither_run_nor_partition(conn: Session) -> None:
    script(conn, "BEGIN", ENQUEUE, "ROLLBACK")
    assert conn.execute("SELECT count(*) FROM tenantfair_partition").fetchone() == (0,)
    assert_exact(conn)


def test_savepoint_rollback_takes_back_only_its_own_part(conn: Session) -> None:
    script(conn, "BEGIN", ENQUEUE, "SAVEPOINT s")
    enqueue(conn, "a", 10)
    enqueue(conn, "b", 10)
    script(conn, "ROLLBACK TO s", ENQUEUE, "COMMIT")
    assert counts(conn) == {"a": 2}
    assert_exact(conn)


def test_first_note_lost_in_a_savepoint_is_opened_again(conn: Session) -> None:
    script(conn, "BEGIN", "SAVEPOINT s", ENQUEUE, "ROLLBACK TO s", ENQUEUE, "COMMIT")
    assert counts(conn) == {"a": 1}
    assert_exact(conn)


@pytest.mark.parametrize(
    "first",
    [
        "INSERT INTO tenantfair_run (task_path, status, finished_at) VALUES ('tests.task', 'failed', now())",
        "INSERT INTO tenantfair_run (task_path) SELECT 'tests.task' WHERE false",
        "DELETE FROM tenantfair_run WHERE false",
    ],
    ids=["finished", "nobody", "nobody deleted"],
)
def test_statement_that_notes_nothing_keeps_no_later_one_from_being_counted(
    conn: Session, first: str
) -> None:
    conn.execute("BEGIN")
    conn.execute(first)
    script(conn, ENQUEUE, "COMMIT")
    assert counts(conn) == {"a": 1}
    assert_exact(conn)


@pytest.mark.parametrize("ends", ["RELEASE {}", "ROLLBACK TO {}"])
def test_nested_savepoints(conn: Session, ends: str) -> None:
    conn.execute("BEGIN")
    for depth in range(4):
        conn.execute(f"SAVEPOINT s{depth}")
        enqueue(conn, f"t{depth % 2}", depth + 1)
    conn.execute(ends.format("s2"))
    enqueue(conn, "t0")
    script(conn, "SAVEPOINT again", FINISH_ALL, "ROLLBACK TO again", "COMMIT")
    assert counts(conn) == ({"t0": 5, "t1": 6} if ends.startswith("RELEASE") else {"t0": 2, "t1": 2})
    assert_exact(conn)


@pytest.mark.parametrize("change", [FINISH_ALL, "DELETE FROM tenantfair_run"])
def test_count_below_zero_fails_the_commit_and_changes_nothing(conn: Session, change: str) -> None:
    run = insert_run(conn, "a")
    script(
        conn,
        "SET session_replication_role = replica",
        "UPDATE tenantfair_schedule SET unfinished_count = 0",
        "RESET session_replication_role",
        "BEGIN",
    )
    conn.execute(change)
    with pytest.raises(errors.CheckViolation):
        conn.execute("COMMIT")
    assert counts(conn) == {"a": 0}
    assert conn.execute("SELECT id, status FROM tenantfair_run").fetchall() == [(run, "running")]
    assert conn.execute("SELECT count(*) FROM tenantfair_pending").fetchone() == (0,)


def test_failed_fold_inside_a_savepoint_leaves_the_transaction_usable(conn: Session) -> None:
    enqueue(conn, "a")
    script(
        conn,
        "SET session_replication_role = replica",
        "UPDATE tenantfair_schedule SET unfinished_count = 0",
        "RESET session_replication_role",
        "BEGIN",
        "SAVEPOINT s",
        "DELETE FROM tenantfair_run",
    )
    with pytest.raises(errors.CheckViolation):
        conn.execute("SELECT tenantfair_fold()")
    conn.execute("ROLLBACK TO s")
    with pytest.raises(errors.IntegrityConstraintViolation):
        conn.execute("UPDATE tenantfair_schedule SET unfinished_count = 1")
    script(conn, "ROLLBACK TO s", ENQUEUE, "COMMIT")
    assert counts(conn) == {"a": 1}


def test_set_constraints_immediate_counts_at_once_and_deferred_counts_later(conn: Session) -> None:
    script(conn, "BEGIN", ENQUEUE, "SET CONSTRAINTS ALL IMMEDIATE")
    assert counts(conn) == {"a": 1}
    enqueue(conn, "a", 2)
    enqueue(conn, "b", 1)
    conn.execute("UPDATE tenantfair_run SET status = 'waiting', wake_at = NULL WHERE tenant_id = 'b'")
    assert counts(conn) == {"a": 3, "b": 1}
    conn.execute("SET CONSTRAINTS ALL DEFERRED")
    enqueue(conn, "a", 4)
    assert counts(conn) == {"a": 3, "b": 1}
    conn.execute("COMMIT")
    assert counts(conn) == {"a": 7, "b": 1}
    assert_exact(conn)


def test_immediate_fold_rolled_back_to_a_savepoint_is_done_again_at_commit(conn: Session) -> None:
    script(conn, "BEGIN", ENQUEUE, "SAVEPOINT s", "SET CONSTRAINTS ALL IMMEDIATE", "ROLLBACK TO s")
    assert counts(conn) == {}
    conn.execute("COMMIT")
    assert counts(conn) == {"a": 1}
    assert_exact(conn)


def test_forced_fold_rolled_back_to_a_savepoint_is_done_again_at_commit(conn: Session) -> None:
    script(conn, "BEGIN", ENQUEUE, "SAVEPOINT s", ENQUEUE, "SELECT tenantfair_fold()", ENQUEUE)
    assert counts(conn) == {"a": 2}
    script(conn, "ROLLBACK TO s", "COMMIT")
    assert counts(conn) == {"a": 1}
    assert_exact(conn)


def test_forced_fold_inside_a_released_savepoint_stays(conn: Session) -> None:
    script(
        conn,
        "BEGIN",
        "SAVEPOINT s",
        ENQUEUE,
        "SELECT tenantfair_fold()",
        "RELEASE s",
        ENQUEUE,
        "COMMIT",
    )
    assert counts(conn) == {"a": 2}
    assert_exact(conn)


def test_transaction_may_fold_more_than_once(conn: Session) -> None:
    script(conn, "BEGIN", ENQUEUE, "SELECT tenantfair_fold()", ENQUEUE, "SELECT tenantfair_fold()")
    assert counts(conn) == {"a": 2}
    script(conn, ENQUEUE, FINISH_ALL, "SELECT tenantfair_fold()")
    assert counts(conn) == {"a": 0}
    script(conn, ENQUEUE, "COMMIT")
    assert counts(conn) == {"a": 1}
    assert_exact(conn)


def test_fold_with_nothing_noted_does_nothing(conn: Session) -> None:
    script(conn, "SELECT tenantfair_fold()", "BEGIN", "SELECT tenantfair_fold()", "COMMIT")
    assert counts(conn) == {}


def test_error_at_commit_reaches_the_caller_with_its_sqlstate(conn: Session) -> None:
    enqueue(conn, "a")
    script(
        conn,
        "SET session_replication_role = replica",
        "UPDATE tenantfair_schedule SET unfinished_count = 0",
        "RESET session_replication_role",
    )
    with pytest.raises(psycopg.IntegrityError) as caught:
        conn.execute("DELETE FROM tenantfair_run")
    assert (caught.value.sqlstate, caught.value.diag.constraint_name) == (
        "23514",
        "tenantfair_schedule_count",
    )
