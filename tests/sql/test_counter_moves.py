"""What counts and by how much: every pair of states, through every way a row can be written."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest
from django.utils import timezone
from psycopg import errors

from tenantfair.models import Partition, Run, Schedule
from tests.support.db.rows import (
    FINISH_ALL,
    FINISHED,
    STATES,
    Session,
    assert_exact,
    counts,
    enqueue,
    insert_run,
    put_into,
    script,
    sessions,
)

FINISHING = {"status": "completed", "wake_at": None, "finished_at": timezone.now()}


@pytest.fixture
def conn(transactional_db: None) -> Iterator[Session]:
    with sessions() as another:
        yield another()


@pytest.mark.parametrize("state", STATES)
def test_insert_and_delete_count_only_unfinished_runs(conn: Session, state: str) -> None:
    insert_run(conn, "a", state)
    assert counts(conn) == ({} if state in FINISHED else {"a": 1})
    conn.execute("DELETE FROM tenantfair_run")
    assert counts(conn) == ({} if state in FINISHED else {"a": 0})


@pytest.mark.parametrize(("before", "after"), list(itertools.product(STATES, repeat=2)))
def test_every_pair_of_states(conn: Session, before: str, after: str) -> None:
    """Only finishing and reviving move the count; a revived run of an unknown scope gets its partition."""
    run = insert_run(conn, "a", before)
    put_into(conn, run, after)
    assert_exact(conn)
    put_into(conn, run, after)
    assert_exact(conn)
    assert counts(conn).get("a", 0) == (0 if after in FINISHED else 1)


def test_unfinished_run_creates_its_partition_and_a_finished_one_does_not(conn: Session) -> None:
    insert_run(conn, "done", "completed")
    assert counts(conn) == {}
    insert_run(conn, "open", "waiting")
    assert counts(conn) == {"open": 1}
    put_into(
        conn, conn.execute("SELECT id FROM tenantfair_run WHERE tenant_id = 'done'").fetchone()[0], "queued"
    )
    assert counts(conn) == {"open": 1, "done": 1}


def test_tenantless_runs_have_a_partition_like_any_other(conn: Session) -> None:
    enqueue(conn, None, 2)
    assert counts(conn) == {"": 2}
    conn.execute(FINISH_ALL)
    assert counts(conn) == {"": 0}


def test_insert_finish_and_delete_in_one_transaction(conn: Session) -> None:
    conn.execute("BEGIN")
    enqueue(conn, "a", 3)
    script(conn, FINISH_ALL, "DELETE FROM tenantfair_run", "COMMIT")
    assert counts(conn) == {}
    assert_exact(conn)


def test_net_zero_for_a_new_tenant_leaves_no_partition(conn: Session) -> None:
    script(conn, "BEGIN")
    enqueue(conn, "a", 3)
    script(conn, FINISH_ALL, "COMMIT")
    assert conn.execute("SELECT count(*) FROM tenantfair_partition").fetchone() == (0,)
    assert_exact(conn)


def test_one_statement_over_many_scopes(conn: Session) -> None:
    conn.execute("""
        INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)
        SELECT 't' || n % 7, 'tests.task', now() FROM generate_series(1, 70) AS n
    """)
    assert counts(conn) == {f"t{n}": 10 for n in range(7)}
    conn.execute(FINISH_ALL + " WHERE id % 2 = 0")
    assert_exact(conn)
    conn.execute("DELETE FROM tenantfair_run WHERE id % 3 = 0")
    assert_exact(conn)


def test_modifying_ctes_of_one_statement_add_up(conn: Session) -> None:
    enqueue(conn, "a", 4)
    conn.execute("""
        WITH enqueued AS (
            INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)
            VALUES ('a', 'tests.task', now()), ('b', 'tests.task', now())
        ),
        finished AS (
            UPDATE tenantfair_run SET status = 'failed', wake_at = NULL, finished_at = now()
            WHERE id = (SELECT min(id) FROM tenantfair_run)
        )
        DELETE FROM tenantfair_run WHERE id = (SELECT max(id) FROM tenantfair_run)
    """)
    assert counts(conn) == {"a": 3, "b": 1}
    assert_exact(conn)


def test_copy_is_counted(conn: Session) -> None:
    with (
        conn.cursor() as cursor,
        cursor.copy("COPY tenantfair_run (tenant_id, task_path, wake_at) FROM STDIN") as copy,
    ):
        for number in range(20):
            copy.write_row((f"t{number % 2}", "tests.task", "2026-01-01 00:00+00"))
    assert counts(conn) == {"t0": 10, "t1": 10}
    assert_exact(conn)


def test_merge_is_counted(conn: Session) -> None:
    keep, finish, drop = (insert_run(conn, "a") for _ in range(3))
    conn.execute(
        """
        MERGE INTO tenantfair_run AS run
        USING (VALUES (%s, 'keep'), (%s, 'finish'), (%s, 'drop'), (-1, 'add'), (-2, 'add'))
            AS wanted (id, what)
        ON run.id = wanted.id
        WHEN MATCHED AND what = 'finish'
            THEN UPDATE SET status = 'completed', wake_at = NULL, finished_at = now()
        WHEN MATCHED AND what = 'drop' THEN DELETE
        WHEN MATCHED THEN UPDATE SET updated_at = now()
        WHEN NOT MATCHED THEN INSERT (tenant_id, task_path, wake_at) VALUES ('b', 'tests.task', now())
        """,
        [keep, finish, drop],
    )
    assert counts(conn) == {"a": 1, "b": 2}
    assert_exact(conn)


def test_insert_on_conflict_do_nothing_counts_what_went_in(conn: Session) -> None:
    run = insert_run(conn, "a")
    conn.execute(
        """
        INSERT INTO tenantfair_run (id, tenant_id, task_path, wake_at)
        OVERRIDING SYSTEM VALUE
        SELECT %s + n, 'a', 'tests.task', now() FROM generate_series(0, 2) AS n
        ON CONFLICT DO NOTHING
    """,
        [run],
    )
    assert counts(conn) == {"a": 3}
    assert_exact(conn)


@pytest.mark.parametrize(
    ("before", "after"), [("queued", "completed"), ("completed", "queued"), ("queued", "queued")]
)
def test_insert_on_conflict_do_update_counts_the_change(conn: Session, before: str, after: str) -> None:
    run = insert_run(conn, "a", before)
    conn.execute(
        """
        INSERT INTO tenantfair_run (id, tenant_id, task_path, status, wake_at, finished_at)
        SELECT %(id)s + n, 'a', 'tests.task', %(status)s, wake_at, finished_at
        FROM generate_series(0, 1) AS n,
            (VALUES (CASE WHEN %(open)s THEN now() END, CASE WHEN NOT %(open)s THEN now() END))
                AS shape (wake_at, finished_at)
        ON CONFLICT (id) DO UPDATE
        SET status = excluded.status, wake_at = excluded.wake_at, finished_at = excluded.finished_at
        """,
        {"id": run, "status": "running" if after == "queued" else after, "open": after == "queued"},
    )
    assert conn.execute("SELECT count(*) FROM tenantfair_run").fetchone() == (2,)
    assert_exact(conn)


@pytest.fixture
def customers(conn: Session) -> Iterator[None]:
    """A host's table whose rows take their runs with them."""
    conn.execute("""
        CREATE TABLE host_customer (slug text COLLATE "C" PRIMARY KEY);
        INSERT INTO host_customer VALUES ('a'), ('b'), ('c');
        ALTER TABLE tenantfair_run ADD CONSTRAINT host_customer
            FOREIGN KEY (tenant_id) REFERENCES host_customer ON DELETE CASCADE;
    """)
    yield
    conn.execute("DROP TABLE host_customer CASCADE")


@pytest.mark.usefixtures("customers")
def test_rows_deleted_by_a_cascade_from_the_host_are_counted(conn: Session) -> None:
    for tenant in "abc":
        enqueue(conn, tenant, 3)
        insert_run(conn, tenant, "completed")
    conn.execute("DELETE FROM host_customer WHERE slug < 'c'")
    assert counts(conn) == {"a": 0, "b": 0, "c": 3}
    assert_exact(conn)


@pytest.mark.parametrize("tenant", ["'b'", "NULL"])
@pytest.mark.parametrize("also", ["", ", status = 'completed', wake_at = NULL, finished_at = now()"])
def test_run_never_changes_its_tenant(conn: Session, tenant: str, also: str) -> None:
    enqueue(conn, "a")
    with pytest.raises(errors.IntegrityConstraintViolation):
        conn.execute(f"UPDATE tenantfair_run SET tenant_id = {tenant}{also}")
    assert counts(conn) == {"a": 1}
    assert_exact(conn)


def test_generated_scope_cannot_be_written(conn: Session) -> None:
    enqueue(conn, "a")
    with pytest.raises(errors.GeneratedAlways):
        conn.execute("UPDATE tenantfair_run SET scope_key = 'b'")


def test_update_that_finishes_nobody_notes_nothing(conn: Session) -> None:
    """Claims and heartbeats change running rows: they never touch the notes."""
    run = insert_run(conn, "a")
    conn.execute("BEGIN")
    for state in ("claimed", "ready", "claimed", "waiting", "queued", "poisoned"):
        put_into(conn, run, state)
    conn.execute(
        "UPDATE tenantfair_run SET claimed_at = claimed_at, updated_at = now(), tenant_id = tenant_id"
    )
    assert conn.execute("SELECT count(*) FROM tenantfair_pending").fetchone() == (0,)
    conn.execute("COMMIT")
    assert counts(conn) == {"a": 1}


@pytest.mark.parametrize(
    "bypass", ["SET session_replication_role = replica", "ALTER TABLE tenantfair_run DISABLE TRIGGER USER"]
)
def test_switching_the_triggers_off_bypasses_the_count(conn: Session, bypass: str) -> None:
    """Documented, not prevented: who may do this owns the consequences."""
    enqueue(conn, "a", 2)
    conn.execute(bypass)
    conn.execute("DELETE FROM tenantfair_run")
    script(conn, "RESET session_replication_role", "ALTER TABLE tenantfair_run ENABLE TRIGGER USER")
    assert counts(conn) == {"a": 2}
    with pytest.raises(AssertionError):
        assert_exact(conn)


def test_orm_paths_are_counted(conn: Session) -> None:
    """save, bulk_create, bulk_create(ignore_conflicts), update, bulk_update, delete."""
    now = timezone.now()
    one = Run.objects.create(tenant_id="a", task_path="tests.task", wake_at=now)
    many = Run.objects.bulk_create(
        [Run(tenant_id=f"t{n % 3}", task_path="tests.task", wake_at=now) for n in range(30)], batch_size=7
    )
    assert_exact(conn)
    Run.objects.bulk_create(
        [
            Run(run_id=r, tenant_id="a", task_path="tests.task", wake_at=now)
            for r in (one.run_id, many[0].run_id)
        ]
        + [Run(tenant_id="a", task_path="tests.task", wake_at=now)],
        ignore_conflicts=True,
    )
    assert counts(conn)["a"] == 2
    one.status, one.wake_at, one.finished_at = "cancelled", None, now
    one.save()
    one.save()
    assert counts(conn)["a"] == 1
    Run.objects.filter(tenant_id="t0").update(**FINISHING)
    for run in many[1:20]:
        run.status, run.wake_at, run.finished_at = "failed", None, now
    Run.objects.bulk_update(many[1:20], ["status", "wake_at", "finished_at"], batch_size=5)
    assert_exact(conn)
    Run.objects.filter(tenant_id="t2").delete()
    one.delete()
    assert_exact(conn)
    assert Partition.objects.count() == Schedule.objects.count() == 4


def test_role_that_may_only_insert_runs_can_enqueue(conn: Session) -> None:
    role = f"tenantfair_test_{conn.info.backend_pid}"
    conn.execute(f"CREATE ROLE {role}")
    try:
        script(conn, f"GRANT INSERT ON tenantfair_run TO {role}", f"SET ROLE {role}")
        enqueue(conn, "new", 2)
        with pytest.raises(errors.InsufficientPrivilege):
            conn.execute("SELECT FROM tenantfair_schedule")
        with pytest.raises(errors.InsufficientPrivilege):
            conn.execute("INSERT INTO tenantfair_pending VALUES (pg_current_xact_id(), true, 'new', 5)")
        conn.execute("RESET ROLE")
        assert counts(conn) == {"new": 2}
    finally:
        script(conn, "RESET ROLE", f"DROP OWNED BY {role}", f"DROP ROLE {role}")
