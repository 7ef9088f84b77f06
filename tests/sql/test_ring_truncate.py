"""TRUNCATE and Django's flush may empty the domain; what would contradict itself afterwards is refused."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest
from django.core.management import call_command
from psycopg import errors

from tests.support.db.rows import (
    FINISH_ALL,
    Session,
    assert_exact,
    counts,
    enqueue,
    insert_run,
    positions,
    sessions,
)

TABLES = ("policy", "partition", "schedule", "run")


@pytest.fixture
def conn(transactional_db: None) -> Iterator[Session]:
    with sessions() as another:
        yield another()


def truncation(tables: tuple[str, ...]) -> str:
    return "TRUNCATE " + ", ".join(f"tenantfair_{table}" for table in tables)


SOME_TABLES = [some for size in range(1, 5) for some in itertools.combinations(TABLES, size)]


@pytest.mark.parametrize("tables", SOME_TABLES, ids="+".join)
@pytest.mark.parametrize("in_one_transaction", [False, True])
def test_truncate_may_empty_the_domain_but_never_contradict_it(
    conn: Session, tables: tuple[str, ...], in_one_transaction: bool
) -> None:
    enqueue(conn, "a", 2)
    if in_one_transaction:
        conn.execute("BEGIN")
        enqueue(conn, "a", 3)
        enqueue(conn, "b", 3)
    if tables == ("policy",) or {"partition", "schedule", "run"} <= set(tables):
        conn.execute(truncation(tables))
        if in_one_transaction:
            conn.execute("COMMIT")
        assert counts(conn) == (
            {} if "run" in tables else {"a": 5, "b": 3} if in_one_transaction else {"a": 2}
        )
    else:
        foreign_key = "partition" in tables and "schedule" not in tables
        with pytest.raises(
            errors.FeatureNotSupported if foreign_key else errors.IntegrityConstraintViolation
        ):
            conn.execute(truncation(tables))
        conn.execute("ROLLBACK")
        assert counts(conn) == {"a": 2}
    assert_exact(conn)
    enqueue(conn, "c")
    assert counts(conn)["c"] == 1
    assert_exact(conn)


def test_truncate_cascade_of_partitions_is_refused_while_runs_are_unfinished(conn: Session) -> None:
    enqueue(conn, "a")
    with pytest.raises(errors.IntegrityConstraintViolation):
        conn.execute("TRUNCATE tenantfair_partition CASCADE")
    assert counts(conn) == {"a": 1}
    conn.execute("TRUNCATE tenantfair_partition, tenantfair_run CASCADE")
    assert counts(conn) == {}


@pytest.mark.parametrize(
    ("tables", "allowed"),
    [
        (("run",), True),
        (("partition", "schedule"), True),
        (("schedule",), False),
        (("run", "schedule"), False),
    ],
)
def test_truncate_with_finished_runs_only(conn: Session, tables: tuple[str, ...], allowed: bool) -> None:
    enqueue(conn, "a")
    conn.execute(FINISH_ALL)
    if allowed:
        conn.execute(truncation(tables))
    else:
        with pytest.raises(errors.IntegrityConstraintViolation):
            conn.execute(truncation(tables))
    assert_exact(conn)
    enqueue(conn, "a")
    assert counts(conn) == {"a": 1}


@pytest.mark.parametrize("tables", [("run",), ("partition", "schedule")], ids="+".join)
def test_truncate_with_an_older_snapshot_does_not_overlook_newer_runs(
    conn: Session, tables: tuple[str, ...]
) -> None:
    conn.execute("INSERT INTO tenantfair_partition (scope_key) VALUES ('a')")
    with sessions() as another:
        blind = another()
        blind.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        blind.execute("SELECT FROM tenantfair_policy")
        enqueue(conn, "a")
        with pytest.raises(errors.IntegrityConstraintViolation):
            blind.execute(truncation(tables))
        blind.execute("ROLLBACK AND CHAIN")
        blind.execute(truncation(TABLES))
        blind.execute("COMMIT")
    assert counts(conn) == {}
    assert_exact(conn)


def test_runs_enqueued_after_a_truncate_in_the_same_transaction_are_counted(conn: Session) -> None:
    conn.execute("BEGIN")
    enqueue(conn, "a", 3)
    conn.execute(truncation(TABLES))
    enqueue(conn, "a", 2)
    conn.execute("COMMIT")
    assert counts(conn) == {"a": 2}
    assert_exact(conn)


def test_restarted_identity_does_not_collide(conn: Session) -> None:
    enqueue(conn, "a")
    conn.execute(truncation(TABLES) + " RESTART IDENTITY")
    enqueue(conn, "b")
    enqueue(conn, "c")
    assert positions(conn) == {"b": 1, "c": 2}


def test_flush_command_leaves_a_usable_domain(conn: Session) -> None:
    enqueue(conn, "a", 2)
    insert_run(conn, "b", "completed")
    call_command("flush", interactive=False, verbosity=0)
    assert counts(conn) == {}
    assert conn.execute("SELECT id, admission_mode, policy_version FROM tenantfair_policy").fetchall() == [
        (1, "legacy", 0)
    ]
    enqueue(conn, "a", 1)
    assert counts(conn) == {"a": 1}
    assert_exact(conn)


@pytest.mark.parametrize("time", [1, 2])
def test_transactional_tests_clean_up_after_each_other(conn: Session, time: int) -> None:
    assert counts(conn) == {}
    assert conn.execute("SELECT count(*) FROM tenantfair_policy").fetchone() == (1,)
    enqueue(conn, "a", time)
    assert counts(conn) == {"a": time}
