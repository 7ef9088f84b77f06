"""Updates that finish many runs are noted together, and lose nothing whatever comes in between."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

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

REVIVE_ALL = "UPDATE tenantfair_run SET status = 'running', wake_at = now(), finished_at = NULL"


@pytest.fixture
def conn(transactional_db: None) -> Iterator[Session]:
    with sessions() as another:
        yield another()


def notes(conn: Session) -> list[int]:
    """The notes of the session's open transaction, in the order they were made."""
    return [row[0] for row in conn.execute("SELECT delta FROM tenantfair_pending ORDER BY ctid").fetchall()]


def test_mass_finish_of_one_tenant_is_two_notes(conn: Session) -> None:
    enqueue(conn, "a", 1_000)
    script(conn, "BEGIN", FINISH_ALL)
    assert notes(conn) == [-1, -999]
    conn.execute("COMMIT")
    assert counts(conn) == {"a": 0}
    assert_exact(conn)


def test_each_change_of_tenant_is_noted(conn: Session) -> None:
    # Rows would otherwise fill the gaps that earlier tests have left, in another order.
    conn.execute("VACUUM FULL tenantfair_run, tenantfair_pending")
    for tenant in ("a", "a", "a", None, None, "a", "b"):
        insert_run(conn, tenant)
    script(conn, "BEGIN", FINISH_ALL)
    assert notes(conn) == [-1, -2, -1, -1, -1, -1]
    conn.execute("COMMIT")
    assert counts(conn) == {"a": 0, "": 0, "b": 0}
    assert_exact(conn)


def test_statements_of_one_transaction_add_up(conn: Session) -> None:
    enqueue(conn, "a", 100)
    enqueue(conn, "b", 100)
    script(conn, "BEGIN", FINISH_ALL + " WHERE id % 2 = 0", REVIVE_ALL + " WHERE id % 4 = 0", "SAVEPOINT s")
    script(conn, FINISH_ALL, "ROLLBACK TO SAVEPOINT s", FINISH_ALL + " WHERE tenant_id = 'b'", "COMMIT")
    assert counts(conn) == {"a": 75, "b": 0}
    assert_exact(conn)


def test_one_statement_that_finishes_some_and_revives_others(conn: Session) -> None:
    enqueue(conn, "a", 10)
    conn.execute(FINISH_ALL + " WHERE id % 2 = 0")
    conn.execute("""
        UPDATE tenantfair_run SET
            status = CASE WHEN finished_at IS NULL THEN 'completed' ELSE 'running' END,
            wake_at = CASE WHEN finished_at IS NULL THEN NULL ELSE now() END,
            finished_at = CASE WHEN finished_at IS NULL THEN now() END
    """)
    assert counts(conn) == {"a": 5}
    assert_exact(conn)


def test_two_updates_in_one_statement(conn: Session) -> None:
    enqueue(conn, "a", 10)
    enqueue(conn, "b", 10)
    conn.execute(
        f"WITH first AS ({FINISH_ALL} WHERE tenant_id = 'a' RETURNING id) {FINISH_ALL} WHERE tenant_id = 'b'"
    )
    assert counts(conn) == {"a": 0, "b": 0}
    assert_exact(conn)


@pytest.mark.parametrize("tenant", ["a", None])
def test_settings_that_are_reset_between_two_updates_lose_nothing(conn: Session, tenant: str | None) -> None:
    enqueue(conn, tenant, 30)
    script(
        conn,
        "BEGIN",
        FINISH_ALL + " WHERE id % 3 = 0",
        "RESET ALL",
        FINISH_ALL + " WHERE id % 3 = 1",
        "COMMIT",
    )
    assert counts(conn) == {tenant or "": 10}
    assert_exact(conn)


def test_immediate_constraints_count_each_row(conn: Session) -> None:
    enqueue(conn, "a", 5)
    script(conn, "BEGIN", "SET CONSTRAINTS ALL IMMEDIATE", FINISH_ALL + " WHERE id % 2 = 0")
    assert_exact(conn)
    script(conn, REVIVE_ALL + " WHERE id % 2 = 0")
    assert_exact(conn)
    conn.execute("ROLLBACK")
    assert counts(conn) == {"a": 5}


@pytest.fixture
def finishing_host(conn: Session) -> Iterator[None]:
    """A host whose own trigger finishes runs in statements that never name `finished_at`."""
    script(
        conn,
        """
        CREATE FUNCTION host_finishes() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            NEW.status := 'completed';
            NEW.wake_at := NULL;
            NEW.finished_at := now();
            RETURN NEW;
        END $$
        """,
        "CREATE TRIGGER host_finishes BEFORE UPDATE OF queue_name ON tenantfair_run FOR EACH ROW"
        " EXECUTE FUNCTION host_finishes()",
    )
    yield
    script(conn, "ROLLBACK", "DROP FUNCTION host_finishes() CASCADE")


@pytest.mark.usefixtures("finishing_host")
@pytest.mark.parametrize("between", ["SELECT", "SELECT tenantfair_fold()", "SAVEPOINT s"])
def test_runs_finished_by_a_trigger_of_the_host_are_counted(conn: Session, between: str) -> None:
    for tenant in ("a", None):
        enqueue(conn, tenant, 30)
    conn.execute("BEGIN")
    for rest in range(3):
        conn.execute("UPDATE tenantfair_run SET queue_name = 'x' WHERE id %% 3 = %s", [rest])
        conn.execute(between)  # type: ignore[call-overload]
    script(conn, REVIVE_ALL + " WHERE id % 3 = 0", "COMMIT")
    assert counts(conn) == {"a": 10, "": 10}
    assert_exact(conn)


@pytest.mark.usefixtures("finishing_host")
@pytest.mark.parametrize("tenant", ["a", None])
def test_runs_finished_by_nothing_but_a_trigger_of_the_host_are_counted(
    conn: Session, tenant: str | None
) -> None:
    enqueue(conn, tenant, 30)
    conn.execute("UPDATE tenantfair_run SET queue_name = 'x' WHERE id % 3 = 0")
    assert counts(conn) == {tenant or "": 20}
    assert_exact(conn)


@pytest.mark.usefixtures("finishing_host")
def test_emptied_tables_keep_nothing_of_what_was_added_up(conn: Session) -> None:
    enqueue(conn, "a", 30)
    script(
        conn,
        "BEGIN",
        "UPDATE tenantfair_run SET queue_name = 'x'",
        "TRUNCATE tenantfair_run, tenantfair_schedule, tenantfair_partition",
        "COMMIT",
    )
    assert counts(conn) == {}
    assert_exact(conn)
    enqueue(conn, "a", 3)
    assert counts(conn) == {"a": 3}


@pytest.mark.usefixtures("finishing_host")
def test_runs_finished_by_a_trigger_of_the_host_after_a_truncate_are_counted(conn: Session) -> None:
    enqueue(conn, "a", 3)
    script(
        conn,
        "BEGIN",
        FINISH_ALL,
        "TRUNCATE tenantfair_run, tenantfair_schedule, tenantfair_partition",
    )
    for _ in range(3):
        insert_run(conn, "a")
    script(
        conn,
        "UPDATE tenantfair_run SET queue_name = 'x' WHERE id = (SELECT max(id) FROM tenantfair_run)",
        "COMMIT",
    )
    assert counts(conn) == {"a": 2}
    assert_exact(conn)


def test_triggers_of_the_host_that_finish_more_runs_meanwhile(conn: Session) -> None:
    """Rows counted by a statement inside a statement are noted with those around them."""
    for _ in range(20):
        enqueue(conn, "a")
        enqueue(conn, "b")
    script(
        conn,
        """
        CREATE FUNCTION host_chains() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            UPDATE tenantfair_run SET status = 'cancelled', wake_at = NULL, finished_at = now()
            WHERE id = NEW.id + 1 AND finished_at IS NULL;
            RETURN NULL;
        END $$
        """,
        "CREATE TRIGGER a_host_chains AFTER UPDATE ON tenantfair_run FOR EACH ROW"
        " WHEN (NEW.status = 'completed') EXECUTE FUNCTION host_chains()",
    )
    try:
        conn.execute(FINISH_ALL + " WHERE tenant_id = 'a' AND id % 4 <> 0")
        assert_exact(conn)
    finally:
        conn.execute("DROP FUNCTION host_chains() CASCADE")
