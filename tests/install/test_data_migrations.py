"""A project's data migration can call us on the schema of an earlier release, also inside a transaction."""

import inspect
from datetime import timedelta
from io import StringIO

import pytest
from django.apps import apps
from django.core.management import call_command
from django.db import connections, migrations, transaction
from django.db.migrations.loader import MigrationLoader
from django.db.models.functions import Now

from tenantfair import leases, policy, runs
from tenantfair.models import PeriodicTask, Run
from tenantfair.models.added import AddedColumn
from tenantfair.testing import drain, enqueued
from tests.support.db.domains import migrate, scratch_alias, scratch_domain
from tests.support.db.snapshot import dump
from tests.support.releases import LAST_MIGRATIONS, since
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

# These need a lease or no database, or have a twin that is called.
NOT_CALLED = {"checkpoint", "finish", "heartbeat", "settle", "state_of", "await_", "restore_policy_row"}


def last_migration(release):
    return MigrationLoader(None).get_migration_by_prefix("tenantfair", LAST_MIGRATIONS[release])


def call_every_function(_apps, editor):
    using, called = editor.connection.alias, set()

    def call(function, *args, **kwargs):
        called.add(function.__name__)
        return function(*args, using=using, **kwargs)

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
    """Have `migrate` call `function` right after the release's last migration."""
    load = MigrationLoader.build_graph
    after = "tenantfair", last_migration(release).name

    def build_graph(loader):
        load(loader)
        step = migrations.Migration("0001_data", "shop")
        step.atomic, step.operations = False, [migrations.RunPython(function)]
        loader.graph.add_node(("shop", step.name), step)
        loader.graph.add_dependency(step, ("shop", step.name), after)

    monkeypatch.setattr(MigrationLoader, "build_graph", build_graph)


@pytest.mark.slow
@pytest.mark.parametrize("release", since("0.4.0"))
def test_the_public_functions_work_on_the_schema_of_a_release(
    monkeypatch, release, django_assert_num_queries
):
    add_step(monkeypatch, release, call_every_function)
    with scratch_alias("tf_older") as alias:
        call_command("migrate", database=alias, verbosity=0)

        (outcome,) = drain(using=alias)
        with django_assert_num_queries(1, connection=connections[alias]):
            assert runs.get(outcome.lease.run_id, using=alias).args == ["kept"]


def test_every_later_column_reads_as_null_until_it_exists():
    older = MigrationLoader(None).project_state(("tenantfair", last_migration("0.4.0").name)).apps
    for model in older.get_app_config("tenantfair").get_models():
        known = {field.name for field in model._meta.fields}
        fields = apps.get_model(model._meta.label)._meta.fields
        marked = {field.name for field in fields if isinstance(field.get_col("table"), AddedColumn)}
        assert {field.name for field in fields} - known == marked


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
    add_step(monkeypatch, "0.4.0", enqueue)
    with scratch_alias("tf_atomic") as alias:
        with transaction.atomic(alias):
            call_command("migrate", database=alias, verbosity=0)

        assert [outcome.lease.args for outcome in drain(using=alias)] == [["kept"]]
