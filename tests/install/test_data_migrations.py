"""A project's data migration can call us on a new database, whichever of our migrations it depends on."""

import inspect
from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import call_command
from django.db import connections, migrations, transaction
from django.db.migrations.loader import MigrationLoader
from django.db.models.functions import Now

from tenantfair import leases, policy, runs, schema
from tenantfair.models import PeriodicTask, Run
from tenantfair.testing import drain, enqueued
from tests.support.db.domains import migrate, scratch_alias, scratch_domain
from tests.support.db.snapshot import dump
from tests.support.releases import LAST_MIGRATIONS, LAST_RELEASE
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

# These need a lease or no database, or have a twin that is called.
NOT_CALLED = {"checkpoint", "finish", "heartbeat", "settle", "state_of", "await_"}


def call_every_function(_apps, editor):
    using, called = editor.connection.alias, set()

    def call(function, *args, **kwargs):
        called.add(function.__name__)
        return function(*args, using=using, **kwargs)

    assert schema.pending_migrations(using) == schema.shipped_migrations()[-1:]
    call(policy.synchronize)
    new = runs.NewRun(task=echo, args=[1], tenant_id="a")
    (run_id,) = {call(runs.enqueue, echo, args=[1], tenant_id="a", unique_key="u") for _ in range(2)}
    failed, _ = call(runs.enqueue_many, [new, new])
    Run.objects.using(using).filter(run_id=failed).update(status="failed", wake_at=None, finished_at=Now())
    assert call(runs.retry, failed).state == "queued"
    batch_id = call(runs.enqueue_batch, [new], then=[new], tenant_id="a")
    assert len(list(call(runs.batch_runs, batch_id))) == 1
    for function in (runs.get_batch, runs.explain, runs.retry_batch, runs.cancel_batch):
        call(function, batch_id)
    call(runs.signal, run_id, "hello")
    for function in (runs.get, runs.status, runs.explain, runs.interrupt, runs.cancel):
        call(function, run_id, tenant_id="a")
    assert call(runs.wait, run_id, timeout=1).state == "cancelled"
    assert call(enqueued)

    call(policy.put_override, "a", 3)
    call(policy.configure, "a", weight=2)
    call(policy.limit_queue, "default", cap=5)
    call(policy.put_reaper, enabled=True)
    for argument, functions in (
        (["a"], (runs.explain_tenant, policy.inspect, policy.pause, policy.resume, policy.reset_override)),
        ([["a"]], (runs.explain_tenants, policy.inspect_many)),
        (
            [],
            (policy.get_default, policy.pause_domain, policy.resume_domain, leases.stale),
        ),
        (["default"], (policy.pause_queue, policy.resume_queue)),
        ([echo], (policy.pause_task, policy.resume_task)),
        ([40], (policy.list_scopes, policy.put_default, policy.put_scan_budget)),
    ):
        for function in functions:
            call(function, *argument)
    call_command("tenantfair_caps", "set", "a", "4", database=using, stdout=StringIO())
    PeriodicTask.objects.using(using).create(tenant="a", name="n", task=echo.module_path, args=[1], every=60)

    call(runs.retry_many, tenant_id="a")
    assert call(runs.cancel_many, tenant_id="a").changed == 2
    call(runs.prune, older_than=timedelta(0))
    call(runs.enqueue_many, [new])
    call(runs.remove_tenant, "a")
    call(runs.enqueue, echo, args=["kept"], tenant_id="b")

    public = {name for m in (runs, policy) for name in m.__all__ if inspect.isfunction(getattr(m, name))}
    assert public - called == NOT_CALLED


def enqueue(_apps, editor):
    runs.enqueue(echo, args=["kept"], tenant_id="b", using=editor.connection.alias)


def add_step(monkeypatch, release, function):
    """Give an app, which is migrated before ours, a step that depends on the release's last migration."""
    load = MigrationLoader.load_disk
    name = next(name for name in schema.shipped_migrations() if name.startswith(LAST_MIGRATIONS[release]))

    def load_disk(loader):
        load(loader)
        step = loader.disk_migrations["shop", "0001_data"] = migrations.Migration("0001_data", "shop")
        step.dependencies = [("tenantfair", name)]
        step.atomic, step.operations = False, [migrations.RunPython(function)]

    monkeypatch.setattr(MigrationLoader, "load_disk", load_disk)


@pytest.mark.slow
@pytest.mark.parametrize("release", ["0.1.0", LAST_RELEASE])
def test_the_public_functions_work_after_the_last_migration_of_a_release(
    monkeypatch, release, django_assert_num_queries
):
    add_step(monkeypatch, release, call_every_function)
    with scratch_alias("tf_older") as alias:
        call_command("migrate", database=alias, verbosity=0)

        (outcome,) = drain(using=alias)
        with django_assert_num_queries(1, connection=connections[alias]):
            assert runs.get(outcome.lease.run_id, using=alias).args == ["kept"]


@pytest.mark.slow
def test_migrate_inside_a_transaction_gives_the_same_schema():
    with scratch_domain("tf_fresh") as fresh, scratch_alias("tf_atomic") as alias:
        with transaction.atomic(alias):
            migrate(alias)
            migrate(alias, "zero")
            migrate(alias)

        assert dump(alias) == dump(fresh)


@pytest.mark.slow
def test_a_data_migration_may_enqueue_inside_that_transaction(monkeypatch):
    add_step(monkeypatch, LAST_RELEASE, enqueue)
    with scratch_alias("tf_atomic") as alias:
        with transaction.atomic(alias):
            call_command("migrate", database=alias, verbosity=0)

        assert [outcome.lease.args for outcome in drain(using=alias)] == [["kept"]]
