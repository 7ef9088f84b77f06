"""Installing and removing the app, in any schema."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from threading import Barrier
from typing import Any

import pytest
from django.core.management import call_command
from django.db import ProgrammingError, connections
from django.db.migrations.exceptions import IrreversibleError

from tenantfair import policy, schema
from tenantfair.claim import claim_due
from tenantfair.models import Partition, Policy, Run, Schedule
from tests.support.db.domains import migrate, scratch_alias, scratch_domain
from tests.support.db.rows import connect, enqueue, in_background, result
from tests.support.db.snapshot import SNAPSHOT, dump
from tests.support.db.threads import in_django_thread, until_someone_waits_for

PAST = datetime(2020, 1, 1, tzinfo=UTC)

database = pytest.mark.django_db(transaction=True)


@pytest.fixture
def empty() -> Iterator[str]:
    """An alias that leads to an empty schema."""
    with scratch_alias("tf_mig") as alias:
        yield alias


def query(alias: str, statement: str) -> list[Any]:
    with connections[alias].cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []


def objects_of(alias: str) -> set[str]:
    """Name everything that stands in the alias' schema, but for Django's record of migrations."""
    found = query(
        alias,
        """
        WITH home AS (SELECT quote_ident(current_schema())::regnamespace AS oid)
        SELECT 'relation ' || relname FROM pg_class JOIN home ON relnamespace = home.oid
        UNION ALL
        SELECT 'function ' || proname FROM pg_proc JOIN home ON pronamespace = home.oid
        UNION ALL
        SELECT 'type ' || typname FROM pg_type JOIN home ON typnamespace = home.oid
        """,
    )
    return {name for (name,) in found if "django_migrations" not in name}


@database
def test_a_fresh_install_equals_the_committed_snapshot(empty: str) -> None:
    """`make sql` writes the new one; its diff is part of the review."""
    migrate(empty)

    assert dump(empty).splitlines() == SNAPSHOT.read_text(encoding="utf-8").splitlines()


@pytest.mark.slow
@database
def test_two_installs_are_equal_whatever_their_schemas_are_called(empty: str) -> None:
    migrate(empty)
    with scratch_domain("Tf-Mig") as other:
        assert dump(other) == dump(empty)
        assert schema.problems(other) == []


@pytest.mark.slow
@database
def test_back_to_zero_leaves_nothing_and_forward_again_is_a_fresh_install(empty: str) -> None:
    migrate(empty)
    Run.objects.using(empty).create(tenant_id="acme", task_path="t.t", wake_at=PAST)
    before = dump(empty)

    migrate(empty, "zero")
    assert objects_of(empty) == set()

    migrate(empty)
    assert dump(empty) == before


@pytest.mark.slow
@database
def test_a_failing_migration_leaves_nothing_of_itself(empty: str) -> None:
    migrate(empty, "0001")
    query(empty, "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('acme', 't.t', now())")
    # In the way of the one statement that does not replace what it finds, near the end of the migration.
    query(empty, "CREATE TABLE tenantfair_pending (in_the_way integer)")
    before = dump_without_policy(empty)

    with pytest.raises(ProgrammingError, match="tenantfair_pending"):
        migrate(empty)

    assert dump_without_policy(empty) == before
    assert not Policy.objects.using(empty).exists()
    assert Run.objects.using(empty).count() == 1
    query(empty, "DROP TABLE tenantfair_pending")
    query(empty, "DELETE FROM tenantfair_run")
    migrate(empty)
    assert schema.problems(empty) == []


def dump_without_policy(alias: str) -> list[str]:
    return [line for line in dump(alias).splitlines() if not line.startswith("-- ROW")]


@pytest.mark.slow
@database
def test_everything_is_in_the_schema_that_was_migrated(empty: str) -> None:
    before = objects_of("default")

    migrate(empty)

    assert objects_of("default") == before
    elsewhere = query(
        "default",
        """
        SELECT nspname, proname FROM pg_proc JOIN pg_namespace AS n ON n.oid = pronamespace
        WHERE proname LIKE 'tenantfair%' AND nspname NOT IN ('public', 'tf_mig')
        """,
    )
    assert elsewhere == []


@pytest.mark.slow
@database
def test_a_domain_needs_nothing_in_public(empty: str) -> None:
    """Another search path at run time does not lead the functions astray either."""
    migrate(empty)
    policy.synchronize(empty)
    query(empty, "SET search_path = pg_catalog")
    query(
        empty,
        "INSERT INTO tf_mig.tenantfair_run (tenant_id, task_path, wake_at) VALUES ('acme', 't.t', now())",
    )
    query(empty, "SET search_path = tf_mig")

    assert policy.inspect("acme", using=empty).unfinished == 1


@pytest.mark.slow
@database
def test_two_domains_in_one_database_do_not_meet(empty: str) -> None:
    migrate(empty)
    with scratch_domain("tf_mig_2") as other:
        for alias, number in ((empty, 3), (other, 2), ("default", 1)):
            for _ in range(number):
                Run.objects.using(alias).create(tenant_id="acme", task_path="t.t", wake_at=PAST)
        policy.synchronize(other)

        counted = {
            alias: Schedule.objects.using(alias).get().unfinished_count for alias in (empty, other, "default")
        }
        assert counted == {empty: 3, other: 2, "default": 1}
        assert Policy.objects.using(empty).get().admission_mode == "legacy"


@database
def test_concurrent_first_inserts_of_a_scope_make_one_partition_with_all_their_runs() -> None:
    barrier = Barrier(8)

    def insert() -> None:
        with connect() as session:
            barrier.wait(timeout=30)
            enqueue(session, "acme")

    for insertion in [in_background(insert) for _ in range(8)]:
        result(insertion)

    assert list(Partition.objects.values_list("scope_key", flat=True)) == ["acme"]
    assert list(Schedule.objects.values_list("partition", "unfinished_count")) == [("acme", 8)]
    assert Run.objects.count() == 8


@database
def test_the_models_need_no_further_migration() -> None:
    call_command("makemigrations", "tenantfair", check=True, dry_run=True, verbosity=0)


@pytest.mark.slow
@database
def test_runs_that_were_stored_before_the_triggers_are_counted_even_in_flight(empty: str) -> None:
    """Writers are waited for first: no run is too late for the count and too early for a trigger."""

    def forwards() -> None:
        connections[empty].connect()
        migrate(empty)

    migrate(empty, "0029")
    with connect(options="-c search_path=tf_mig") as writer, connect() as observer:
        writer.execute("BEGIN")
        enqueue(writer, "late")
        migrating = in_django_thread(forwards)
        until_someone_waits_for(writer, observer)
        writer.execute("COMMIT")
        migrating.result(timeout=30)

    assert query(empty, "SELECT scope_key, unfinished_count FROM tenantfair_schedule") == [("late", 1)]
    policy.synchronize(empty)
    assert [lease.tenant_id for lease in claim_due(1, using=empty).leases] == ["late"]


@pytest.mark.slow
@database
def test_the_way_back_to_an_earlier_release_is_refused_and_changes_no_object(empty):
    migrate(empty)
    before = dump(empty)

    with pytest.raises(IrreversibleError, match="cannot be migrated to an earlier release"):
        migrate(empty, "0026")

    assert (dump(empty), schema.problems(empty)) == (before, [])
    migrate(empty)
    assert schema.pending_migrations(empty) == []
