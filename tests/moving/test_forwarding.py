"""A worker forwards late runs, and does nothing where no tenant has moved."""

import re
from concurrent.futures import wait

import pytest
from django.db import OperationalError, connections

from tenantfair import policy, runs
from tenantfair.compat import task
from tenantfair.models import Run
from tenantfair.moving import MoveResult
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tenantfair.worker.helper_threads import Helpers
from tenantfair.worker.services.maintenance import Forwarder
from tests.moving.support import BOTH, claim, enqueue, forward, ids_on, move, periodic
from tests.runs.batches.support import batch_of
from tests.support.docs_pages import DOCS, section
from tests.support.factories import LONG_AGO
from tests.support.worker_parts import worker_context

ROLES = section(DOCS / "reference/databases.md", "Database roles")
# Makes each insert of a run hang until its client has gone.
HANG = """
    CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN SET LOCAL lock_timeout = 0; PERFORM pg_advisory_xact_lock(44); RETURN NULL; END $$;
    CREATE TRIGGER hang BEFORE INSERT ON tenantfair_run EXECUTE FUNCTION hang();
    SELECT pg_advisory_lock(44)
"""


@pytest.fixture
def east(east, django_db_blocker):
    """The second database, which threads may connect to."""
    with django_db_blocker.unblock():
        yield east


@task
def enqueue_another():
    enqueue()


def execute(alias, statement):
    with connections[alias].cursor() as cursor:
        cursor.execute(statement)


def forwarder_of(context):
    return Forwarder(context.connections, Helpers(context.config, context.connections))


def test_with_one_database_it_makes_no_query(db, django_assert_num_queries):
    forwarder = forwarder_of(worker_context())
    with django_assert_num_queries(0):
        forwarder.step()
        forwarder.begin()


@pytest.mark.slow
def test_a_target_that_hangs_is_given_up_and_gets_the_run_later(east):
    context = worker_context()
    connections_of, forwarder = context.connections, forwarder_of(context)
    move()
    forwarder.begin()
    assert not forwarder.is_sending
    run_id = enqueue()

    with connections[east].cursor() as cursor:
        cursor.execute(HANG)
        try:
            connections_of.deadline_seconds = 0.5
            forwarder.begin()
            wait(forwarder._rounds.values(), timeout=30)
            with pytest.raises(OperationalError):
                forwarder.collect()
        finally:
            cursor.execute("SELECT pg_advisory_unlock(44)")
            cursor.execute("DROP FUNCTION hang CASCADE")
    assert (ids_on("default"), ids_on(east)) == ([run_id], [])

    connections_of.deadline_seconds = 30
    forwarder.begin()
    wait(forwarder._rounds.values(), timeout=30)
    assert (ids_on("default"), ids_on(east)) == ([], [run_id])


def test_a_lease_that_an_outage_has_aged_is_left_to_its_worker(east):
    run_id = enqueue()
    leases = claim("default")
    move()
    Run.objects.update(claimed_at=LONG_AGO)

    forward()

    runs.finish([runs.Completed(lease=leases[0], result=None)], using="default")
    assert (runs.get(run_id).state, ids_on(east)) == ("completed", [])


@pytest.mark.slow
@pytest.mark.parametrize("work", [drain, lambda: Worker(until_idle=True, listen=False).run()])
def test_a_batch_ends_only_when_late_runs_are_forwarded_and_done(east, work):
    move()
    runs.enqueue(enqueue_another, tenant_id="acme")

    work()

    assert list(Run.objects.using(east).values_list("status", flat=True)) == ["completed", "completed"]
    assert not Run.objects.exists()


@pytest.mark.slow
def test_the_documented_grants_are_enough_to_move_and_to_forward(east, monkeypatch):
    roles = "shop_web, shop_worker, shop_admin, shop_doctor"
    grants = "".join(re.findall(r"```sql\n(.*?)```", ROLES, re.DOTALL))
    enqueue(unique_key="k")
    batch_of("a")
    periodic(enabled=False)
    policy.put_override("acme", 2)
    execute("default", grants)
    try:
        execute(east, re.sub("CREATE ROLE .*", "", grants) + f"GRANT USAGE ON SCHEMA east TO {roles}")
        for alias in BOTH:
            execute(alias, "SET ROLE shop_admin")
            monkeypatch.setitem(connections.settings[alias]["OPTIONS"], "assume_role", "shop_worker")

        assert move(actor="ada") == MoveResult(moved=True, runs=2, periodic_tasks=1)
        execute("default", "SET ROLE shop_web")
        enqueue()
        execute("default", "RESET ROLE")
        batch_of("b")
        Worker(until_idle=True, listen=False).run()
    finally:
        execute(east, f"RESET ROLE; DROP OWNED BY {roles}")
        execute("default", f"RESET ROLE; DROP OWNED BY {roles}; DROP ROLE {roles}")

    assert Run.objects.using(east).filter(status="completed").count() == 6
