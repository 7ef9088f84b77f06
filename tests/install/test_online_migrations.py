"""The migrations let enqueues go on, and can be run again after an interruption."""

from contextlib import suppress
from itertools import count
from unittest.mock import patch

import pytest
from django.db import OperationalError, connections

from tenantfair import claim, schema
from tests.install.sites import install_release
from tests.support.db.domains import migrate, scratch_alias
from tests.support.db.rows import assert_exact, enqueue, in_background, result, sessions, until_blocked
from tests.support.db.snapshot import SNAPSHOT, dump
from tests.support.db.threads import until_someone_waits_for
from tests.support.releases import LAST_RELEASE

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

SCHEMA = "tf_online"
RUNS = 1_000_000
# The rows of the run table that sessions have read: this one, and those that have reported.
RUNS_READ = """
    SELECT pg_stat_get_xact_tuples_returned(run) + pg_stat_get_tuples_returned(run)
    FROM CAST('tenantfair_run' AS regclass) AS run, pg_stat_clear_snapshot()
"""


@pytest.fixture
def release():
    return "0.1.0"


@pytest.fixture
def alias(release, tmp_path):
    """An alias with the schema of a release, in mode tenant_fair."""
    with scratch_alias(SCHEMA) as found:
        install_release(release, found, tmp_path)
        yield found


@pytest.fixture
def session(alias):
    """Return a function that opens a session on the schema. It waits for a lock for at most ten seconds."""
    with sessions() as another:
        yield lambda: another(options=f"-c search_path={SCHEMA} -c lock_timeout=10s")


def assert_upgraded(alias, session, tenants):
    assert schema.problems(alias) == []
    assert dump(alias).partition("-- ROW")[0] == SNAPSHOT.read_text().partition("-- ROW")[0]
    assert_exact(session)
    assert {lease.tenant_id for lease in claim.claim_due(32, using=alias).leases} == tenants


def builds_an_index(sql):
    return sql.startswith(("CREATE INDEX CONCURRENTLY", "CREATE UNIQUE INDEX CONCURRENTLY"))


def paused(execute, session, meanwhile):
    """Call `execute` behind an open enqueue, and `meanwhile` while it waits for that transaction."""
    with session() as writer, session() as observer:
        writer.execute("BEGIN")
        enqueue(writer, "in flight")
        writer.execute("LOCK TABLE tenantfair_partition IN ROW EXCLUSIVE MODE")
        if writer.execute("SELECT to_regclass('tenantfair_periodictask')").fetchone()[0]:
            writer.execute("LOCK TABLE tenantfair_periodictask IN ROW EXCLUSIVE MODE")

        def watch():
            try:
                until_someone_waits_for(writer, observer)
                meanwhile(observer)
            finally:
                writer.execute("COMMIT")

        watching = in_background(watch)
        try:
            return execute()
        finally:
            result(watching)


def test_on_a_million_runs_only_index_builds_read_them_and_enqueues_commit_meanwhile(alias, session):
    db, connection = session(), connections[alias]
    db.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, status, finished_at, wake_at)"
        " SELECT 't' || n / 100000, 't', 'completed', now(), NULL FROM generate_series(1, %s) AS n"
        " UNION ALL SELECT 'backlog', 't', 'running', NULL, now() FROM generate_series(1, %s)",
        [RUNS * 9 // 10, RUNS // 10],
    )
    builds, others = [], []

    def watch(execute, sql, *rest):
        (before,) = connection.connection.execute(RUNS_READ).fetchone()
        if builds_an_index(sql):
            tenant = f"during {len(builds)}"
            answer = paused(lambda: execute(sql, *rest), session, lambda other: enqueue(other, tenant))
        else:
            answer = execute(sql, *rest)
        (after,) = connection.connection.execute(RUNS_READ).fetchone()
        (builds if builds_an_index(sql) else others).append(after - before)
        return answer

    # Parallel workers would report their rows later.
    connection.connection.execute("SET max_parallel_maintenance_workers = 0")
    with connection.execute_wrapper(watch):
        migrate(alias)

    # Sixteen indexes are on the runs, seven on the tenants and two on the periodic tasks.
    assert sorted(read >= RUNS for read in builds) == [False] * 9 + [True] * 16
    assert sum(others) < 1000
    assert_upgraded(alias, db, {"backlog", "in flight", *(f"during {number}" for number in range(25))})


@pytest.mark.parametrize("release", ["0.2.0", LAST_RELEASE])
def test_a_members_run_that_commits_while_the_last_migration_waits_starts_under_repeatable_read(
    alias, session
):
    migrate(alias, schema.shipped_migrations()[-2])
    db = session()
    for scope in ("parent", "in flight"):
        db.execute("INSERT INTO tenantfair_partition (scope_key, group_key) VALUES (%s, 'parent')", [scope])
    connections[alias].connection.execute("SET default_transaction_isolation = 'repeatable read'")

    paused(lambda: migrate(alias), session, lambda other: None)

    connections[alias].connection.execute("RESET default_transaction_isolation")
    assert_upgraded(alias, db, {"in flight"})


def migrate_with_kills(alias, meanwhile, spared=()):
    """End the session of `migrate` once before each commit and each record, and return how often."""
    connection, seen = connections[alias], set()

    def kill(execute, sql, params, many, context):
        is_record = sql.startswith('INSERT INTO "django_migrations"') and params[1] not in spared
        step = sql, params[1] if is_record else None
        if (
            is_record or not (connection.in_atomic_block or sql.lstrip().startswith("SELECT"))
        ) and step not in seen:
            seen.add(step)
            return execute("SELECT pg_terminate_backend(pg_backend_pid())", None, many, context)
        return execute(sql, params, many, context)

    # Django connects again as it leaves the transaction, which a test may not do by itself.
    reconnect = patch.object(
        connection, "ensure_connection", lambda: connection.connection or connection.connect()
    )
    for kills in count():
        with suppress(OperationalError), reconnect, connection.execute_wrapper(kill):
            migrate(alias)
            return kills
        assert len(seen) == kills + 1, "it has failed by itself"
        connection.close()
        connection.connect()
        meanwhile()


@pytest.mark.parametrize(("release", "fewest"), [("0.1.0", 50), (LAST_RELEASE, 2)])
def test_a_migrate_that_is_killed_at_each_step_can_be_run_again_and_loses_no_enqueue(alias, session, fewest):
    db = session()

    kills = migrate_with_kills(alias, lambda: enqueue(db, "acme"))

    assert kills >= fewest
    assert db.execute("SELECT unfinished_count FROM tenantfair_schedule").fetchall() == [(kills,)]
    assert_upgraded(alias, db, {"acme"})


def test_so_can_the_first_migrate_of_a_new_database():
    with scratch_alias(SCHEMA) as alias:
        # These are recorded in one transaction with the first.
        spared = schema.shipped_migrations()[1:-1]
        assert migrate_with_kills(alias, lambda: None, spared) >= 3

        assert dump(alias) == SNAPSHOT.read_text()
        assert schema.pending_migrations(alias) == []


@pytest.mark.parametrize("index", ["run_lane", "partition_members", "partition_group", "run_unique_key"])
def test_an_index_build_that_was_cancelled_is_done_again(alias, session, index):
    pid = connections[alias].connection.info.backend_pid

    def cancel(execute, sql, *rest):
        if not (builds_an_index(sql) and index in sql):
            return execute(sql, *rest)
        return paused(
            lambda: execute(sql, *rest),
            session,
            lambda other: other.execute("SELECT pg_cancel_backend(%s)", [pid]),
        )

    with connections[alias].execute_wrapper(cancel), pytest.raises(OperationalError, match="canceling"):
        migrate(alias)
    is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = %s::regclass"
    assert session().execute(is_valid, [f"tenantfair_{index}"]).fetchone() == (False,)

    migrate(alias)

    assert_upgraded(alias, session(), {"in flight"})


@pytest.mark.parametrize(("start", "target"), [("0003", "0004"), ("0005", "0006")])
def test_enqueues_in_flight_and_behind_a_migrations_lock_commit_and_are_not_lost(
    alias, session, start, target
):
    migrate(alias, start)
    behind, waiting = session(), []

    def enqueue_behind(observer):
        waiting.append(in_background(enqueue, behind, "behind"))
        until_blocked(observer, behind)

    paused(lambda: migrate(alias, target), session, enqueue_behind)
    result(waiting[0])
    migrate(alias)

    assert_upgraded(alias, behind, {"in flight", "behind"})


def test_a_reader_that_takes_the_tables_in_another_order_ends_no_migration_and_is_not_ended(alias, session):
    migrate(alias, "0010")
    reader, observer = session(), session()
    reader.execute("BEGIN; SELECT FROM tenantfair_partition")

    def read_on():
        until_someone_waits_for(reader, observer)
        reader.execute("SELECT FROM tenantfair_policy; COMMIT")

    reading = in_background(read_on)
    migrate(alias)

    result(reading)
