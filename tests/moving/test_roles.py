"""Each role of the manual can do what the manual says, also for a tenant that is or was on two databases."""

import re
from contextlib import contextmanager
from datetime import timedelta
from io import StringIO
from uuid import uuid4

import pytest
from django.core.management import call_command

from tenantfair import doctor, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import RunExists
from tests.moving.support import BOTH, claim, complete, enqueue, move, partition, periodic
from tests.support.db.many_databases import EAST, PLACED
from tests.support.docs_pages import DOCS, section
from tests.support.factories import run_in
from tests.support.tasks import echo

BLOCKS = re.findall(
    r"```sql\n(.*?)```", section(DOCS / "reference/databases.md", "Database roles"), re.DOTALL
)


@contextmanager
def acting_as(role, *more):
    """Take on a role with the grants of the block that creates it, and of the blocks that contain `more`."""
    blocks = [block for block in BLOCKS if any(words in block for words in (f"CREATE ROLE {role}", *more))]
    grants = re.sub("CREATE ROLE .*", "", "".join(blocks))
    Database(EAST).raw(f"CREATE ROLE {role}; GRANT USAGE ON SCHEMA east TO {role}")
    try:
        for alias in BOTH:
            Database(alias).raw(f"{grants} SET ROLE {role}")
        yield
    finally:
        Database(EAST).raw(f"RESET ROLE; DROP OWNED BY {role}")
        Database("default").raw(f"RESET ROLE; DROP OWNED BY {role}; DROP ROLE {role}")


@pytest.fixture
def used(east):
    """The id of a failed run that `acme` has left behind. The map of `early` is ahead of its move."""
    run_id = run_in("failed").run_id
    enqueue("early")
    move()
    PLACED.update(acme=east, early=east)
    return run_id


def test_the_web_role_enqueues_reads_and_acts_on_many_runs(east, used):
    with acting_as("shop_web"):
        for tenant in ("acme", "early", "new"):
            runs.get(runs.enqueue(echo, tenant_id=tenant, run_id=uuid4()))
            runs.enqueue_many([runs.NewRun(task=echo, tenant_id=tenant, unique_key="k")])
        with pytest.raises(RunExists):
            runs.enqueue(echo, tenant_id="acme", run_id=used)

    with acting_as("shop_web", "-- for bulk actions"):
        assert runs.retry_many(tenant_id="acme").changed == 1
        assert [runs.cancel_many(tenant_id=each).changed for each in ("acme", "early", "new")] == [3, 3, 2]


@pytest.mark.slow
def test_the_admin_role_sets_limits_prunes_and_removes(east, used):
    move("early", hold_only=True)

    with acting_as("shop_admin"):
        policy.put_override("early", 1, using=east)
        policy.pause("early")
        call_command("tenantfair_caps", "set", "acme", "2", stdout=StringIO(), stderr=StringIO())
        assert policy.inspect("early").cap == 1
        assert runs.prune(older_than=timedelta(0)).deleted == 1
    with acting_as("shop_admin", "-- to remove tenants"):
        assert runs.cancel_many(tenant_id="early").changed == 1
        assert all(runs.remove_tenant(tenant).removed for tenant in ("acme", "early"))


def test_the_worker_role_lets_tasks_enqueue(east, used):
    with acting_as("shop_worker"):
        (lease,) = claim("default")
        runs.enqueue(echo, tenant_id="early")
        complete([lease], "default")

    assert partition(east, "early").moved_to == "default"


def test_the_doctor_role_examines_every_identity(east, used):
    periodic(enabled=False)
    Database("default").raw("ALTER TABLE tenantfair_periodictask ALTER id RESTART")

    with acting_as("shop_doctor"):
        found = {finding.id for alias in BOTH for finding in doctor.examine(alias).findings}

    assert {"identity_behind", "tenant_misplaced"} <= found


@pytest.mark.slow
def test_a_project_without_batches_needs_no_right_on_their_table(east, used):
    def change(role, rights):
        for alias in BOTH:
            Database(alias).raw(f"RESET ROLE; {rights}; SET ROLE {role}")

    with acting_as("shop_doctor"):
        change("shop_doctor", "REVOKE ALL ON tenantfair_batch FROM shop_doctor")
        assert doctor.examine().fits
    with acting_as("shop_admin", "-- to remove tenants"):
        change("shop_admin", "GRANT INSERT ON tenantfair_run TO shop_admin")
        change("shop_admin", "REVOKE ALL ON tenantfair_batch FROM shop_admin")
        assert move("early", dry_run=True).runs == move("early").runs == 1
        assert runs.prune(older_than=timedelta(0)).deleted == 1
        assert runs.remove_tenant("early").removed
