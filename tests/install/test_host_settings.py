"""An operator's calls work whatever routers, time zone setting and isolation level the project has."""

from datetime import datetime, timedelta

import pytest
from django.db import connection

from tenantfair import leases, policy, runs
from tenantfair.models import AuditEntry, PeriodicTask
from tests.support.db.rows import enqueue, sessions
from tests.support.factories import STATES, policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)


class Elsewhere:
    def db_for_read(self, model, **hints):
        return "replica"

    db_for_write = db_for_read


@pytest.fixture(autouse=True)
def made():
    policy_in_force(reaper_enabled=True, reaper_dry_run_only=False)
    PeriodicTask.objects.create(tenant="acme", name="n", task="tests.support.tasks.add", every=60)
    return {state: run_in(state) for state in STATES}


@pytest.mark.parametrize(("name", "value"), [("DATABASE_ROUTERS", [Elsewhere()]), ("USE_TZ", False)])
def test_an_incident_from_the_explanation_to_the_removal(made, settings, name, value):
    setattr(settings, name, value)

    assert "lease expired" in str(runs.explain(made["claimed"].run_id))
    assert runs.explain_tenant("acme").reason == "no_worker"
    assert leases.stale(5)[0].overdue > timedelta(days=1)
    assert leases.reap(actor="ann", limit=5).retried == 1
    assert runs.retry_many(tenant_id=runs.ALL_TENANTS, state="failed", before=timedelta(0)).changed == 1
    assert (
        runs.cancel_many(
            tenant_id=runs.ALL_TENANTS, state="waiting", before=datetime.now().astimezone()
        ).changed
        == 1
    )
    assert runs.remove_tenant("acme").removed
    assert AuditEntry.objects.using("default").filter(action="remove_tenant").exists()


@pytest.mark.parametrize(
    "call",
    [
        lambda: runs.cancel_many(tenant_id="acme", state="waiting").changed,
        lambda: runs.retry_many(tenant_id="acme", state="failed").changed,
        lambda: policy.pause_domain().paused,
        lambda: policy.put_override("acme", 1).cap,
    ],
    ids=["cancel_many", "retry_many", "pause_domain", "put_override"],
)
def test_under_repeatable_read_a_call_succeeds_beside_enqueues_and_claims(call):
    def write_after_each_statement(execute, *arguments):
        done = execute(*arguments)
        enqueue(other, "acme", 1)
        # A claim writes these rows.
        for table in ("tenantfair_policy", "tenantfair_partition"):
            other.execute(
                f"UPDATE {table} SET updated_at = now()"
                f" WHERE ctid = (SELECT ctid FROM {table} FOR NO KEY UPDATE SKIP LOCKED)"
            )
        return done

    connection.cursor().execute("SET default_transaction_isolation = 'repeatable read'")
    try:
        with sessions() as connect, connection.execute_wrapper(write_after_each_statement):
            other = connect()
            assert call() == 1
    finally:
        connection.close()
