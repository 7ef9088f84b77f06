"""Roles that were granted their rights under 0.1.0 keep working, and a worker names the rights it lacks."""

from unittest.mock import patch

import pytest
from django.db import ProgrammingError, connection, connections

from tenantfair import claim, doctor, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import ConfigurationError
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tenantfair.worker.startup import preflight
from tests.install.sites import install_release
from tests.runs.batches.support import batch_of, named
from tests.support.db.domains import migrate, scratch_alias
from tests.support.tasks import add

pytestmark = pytest.mark.django_db(transaction=True)

ROLES = ("tf_owner", "tf_web", "tf_worker", "tf_admin", "tf_doctor")
# As the manual of 0.1.0 has them.
RELEASED_GRANTS = """
    GRANT SELECT, INSERT, UPDATE ON tenantfair_run TO tf_web;
    GRANT SELECT, INSERT, UPDATE ON tenantfair_run, tenantfair_policy TO tf_worker;
    GRANT SELECT, UPDATE ON tenantfair_partition TO tf_worker;
    GRANT SELECT ON tenantfair_schedule, django_migrations TO tf_worker;
    GRANT SELECT, UPDATE, DELETE ON tenantfair_run TO tf_admin;
    GRANT SELECT, INSERT, UPDATE ON tenantfair_policy, tenantfair_partition TO tf_admin;
    GRANT SELECT ON tenantfair_schedule, django_migrations TO tf_admin;
    GRANT SELECT ON tenantfair_policy, tenantfair_partition, tenantfair_schedule, tenantfair_run TO tf_doctor;
    GRANT SELECT ON tenantfair_pending, django_migrations TO tf_doctor;
    GRANT SELECT ON SEQUENCE tenantfair_run_id_seq, tenantfair_schedule_ring_position_seq TO tf_doctor;
"""


def execute(alias, statement):
    with connections[alias].cursor() as cursor:
        cursor.execute(statement)


@pytest.fixture
def roles():
    for role in ROLES:
        execute("default", f"CREATE ROLE {role}")
    yield
    execute("default", f"RESET ROLE; DROP OWNED BY {', '.join(ROLES)}; DROP ROLE {', '.join(ROLES)}")


@pytest.fixture
def released(roles, tmp_path):
    """An alias with the schema of 0.1.0, installed by an owner that is no superuser."""
    with scratch_alias("tf_roles") as alias:
        execute(alias, "GRANT USAGE ON SCHEMA tf_roles TO PUBLIC; GRANT ALL ON SCHEMA tf_roles TO tf_owner")
        execute(alias, "SET ROLE tf_owner")
        options = connections[alias].settings_dict["OPTIONS"]
        with patch.dict(options, options=f"{options['options']} -c role=tf_owner"):
            install_release("0.1.0", alias, tmp_path)
        yield alias


@pytest.mark.slow
def test_roles_keep_working_after_the_upgrade(released):
    execute(released, RELEASED_GRANTS)
    execute("default", "GRANT pg_read_all_stats TO tf_doctor")

    migrate(released)

    execute(released, "SET ROLE tf_web")
    kept, cancelled = (runs.enqueue(add, args=[1], tenant_id="acme", using=released) for _ in range(2))
    runs.cancel(cancelled, using=released)
    execute(released, "SET ROLE tf_worker")
    preflight.check_rights(Worker(using=released).config)
    policy.synchronize(released)
    assert claim.sweep(using=released).lost == 0
    assert claim.due_work_exists(using=released)
    # This writes the cursor of a set of queues.
    (lease,) = claim.claim_due(1, queues=["default"], using=released).leases
    runs.finish([runs.Released(lease, started=False)], using=released)
    assert [outcome.result for outcome in drain(using=released)] == [2]
    ended = {name: [] for name in ("claim_token", "run_id", "done", "total", "message", "detail", "ended")}
    Database(released).execute("progress_write", ended)
    Database(released).execute("progress_sweep")
    execute(released, "SET ROLE tf_admin")
    policy.put_override("acme", 2, using=released)
    policy.put_default(3, using=released)
    assert policy.inspect("acme", using=released).cap == 2
    execute(released, "SET ROLE tf_doctor")
    assert doctor.examine(released).count(doctor.Severity.GRAVE) == 0
    execute(released, "SET ROLE tf_web")
    assert runs.get(kept, using=released).result == 2
    assert runs.status(kept, tenant_id="acme", using=released).has_ended


@pytest.mark.slow
def test_batches_need_no_other_right_than_the_released_roles_have(released):
    execute(released, RELEASED_GRANTS + "GRANT SELECT, INSERT ON tenantfair_run TO tf_doctor")
    migrate(released)

    # This role may only enqueue and read.
    execute(released, "SET ROLE tf_doctor")
    kept, cancelled = (batch_of("a", using=released) for _ in range(2))
    runs.enqueue_many([named("b")], batch_id=kept, using=released)
    with pytest.raises(ProgrammingError, match="permission denied"):
        runs.cancel_batch(kept, using=released)
    execute(released, "SET ROLE tf_web")
    runs.cancel_batch(cancelled, using=released)
    execute(released, "SET ROLE tf_worker")

    assert [outcome.lease.args for outcome in drain(using=released)] == [["a"], ["b"], ["next"]]


@pytest.mark.slow
def test_the_owner_keeps_working_when_another_role_has_migrated(released):
    execute(released, "RESET ROLE")

    migrate(released)

    execute(released, "SET ROLE tf_owner")
    runs.enqueue(add, args=[1], tenant_id="acme", using=released)
    assert [outcome.result for outcome in drain(using=released)] == [2]


def test_a_worker_does_not_start_without_its_rights_and_names_them(roles, monkeypatch):
    policy.synchronize()
    execute("default", "GRANT ALL ON ALL TABLES IN SCHEMA public TO tf_worker")
    execute("default", "REVOKE DELETE ON tenantfair_nudge FROM tf_worker")
    execute("default", "REVOKE INSERT, UPDATE ON tenantfair_cursor FROM tf_worker")
    monkeypatch.setitem(connection.settings_dict["OPTIONS"], "assume_role", "tf_worker")

    with pytest.raises(ConfigurationError) as refusal:
        Worker(until_idle=True, listen=False).run()

    grants = str(refusal.value).partition("owner: ")[2]
    assert grants == (
        "GRANT INSERT, UPDATE ON tenantfair_cursor TO tf_worker;"
        " GRANT DELETE ON tenantfair_nudge TO tf_worker;"
    )
    execute("default", grants)
    assert Worker(until_idle=True, listen=False).run() == 0


@pytest.mark.parametrize(
    ("right", "table"),
    [
        ("UPDATE", "nudge"),
        ("UPDATE", "alarm"),
        ("SELECT", "roster"),
        ("UPDATE", "roster"),
        ("DELETE", "roster"),
    ],
)
def test_a_fifo_worker_does_not_start_without_a_right_of_its_claim(roles, settings, right, table):
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    policy.synchronize()
    execute("default", "GRANT ALL ON ALL TABLES IN SCHEMA public TO tf_worker")
    execute("default", f"REVOKE {right} ON tenantfair_{table} FROM tf_worker; SET ROLE tf_worker")

    with pytest.raises(ProgrammingError, match="permission denied"):
        claim.claim_due(1)
    with pytest.raises(
        ConfigurationError, match=f"owner: GRANT {right} ON tenantfair_{table} TO tf_worker;$"
    ):
        preflight.check_rights(Worker().config)


def test_a_fifo_worker_works_with_rights_on_single_columns(roles, settings, monkeypatch):
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    policy.synchronize()
    run_id = runs.enqueue(add, args=[1])
    execute("default", "GRANT ALL ON ALL TABLES IN SCHEMA public TO tf_worker")
    execute("default", "REVOKE UPDATE ON tenantfair_nudge FROM tf_worker")
    execute("default", "GRANT UPDATE (ring_position) ON tenantfair_nudge TO tf_worker")
    execute("default", "REVOKE SELECT ON tenantfair_roster FROM tf_worker")
    execute("default", "GRANT SELECT (ctid) ON tenantfair_roster TO tf_worker")
    monkeypatch.setitem(connection.settings_dict["OPTIONS"], "assume_role", "tf_worker")

    assert Worker(until_idle=True, listen=False).run() == 0
    assert runs.get(run_id).result == 2


def test_a_right_that_groups_and_fifo_both_need_is_named_once(roles, settings):
    policy.synchronize()
    policy.put_override("group", 3)
    policy.configure("member", parent="group")
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    execute("default", "GRANT ALL ON ALL TABLES IN SCHEMA public TO tf_worker")
    execute("default", "REVOKE UPDATE, DELETE ON tenantfair_roster FROM tf_worker; SET ROLE tf_worker")

    with pytest.raises(
        ConfigurationError, match=r"owner: GRANT DELETE, UPDATE ON tenantfair_roster TO tf_worker;$"
    ):
        preflight.check_rights(Worker().config)
