"""With tenants on many databases, each call finds the right one without `using`."""

import pickle
import uuid
from contextlib import contextmanager, nullcontext
from datetime import timedelta

import pytest
from django.db import IntegrityError, OperationalError, transaction

from tenantfair import checks, periodic, policy, runs
from tenantfair.backend import for_tenant
from tenantfair.claim import claim_due
from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.exceptions import (
    ConfigurationError,
    DatabasesUnavailable,
    InvalidOption,
    PartlyEnqueued,
    RunExists,
    RunNotFound,
    StaleVersion,
    UnknownDatabase,
)
from tenantfair.models import Partition, PeriodicTask, Run
from tenantfair.runs import NewRun
from tenantfair.testing import drain, enqueued
from tests.periodic.support import at
from tests.support.db.many_databases import PLACED, down
from tests.support.tasks import echo, enqueue_another

ECHO = "tests.support.tasks.echo"


def tenants_on(alias):
    return sorted(Run.objects.using(alias).values_list("scope_key", flat=True))


def everyone():
    return ["acme", "emca", "lost"]


def test_a_run_goes_to_its_tenants_database_and_is_found_by_its_id(east):
    result = for_tenant(echo, "emca").enqueue(1)
    keyed = [runs.enqueue(echo, tenant_id="emca", unique_key="k") for _ in range(2)]
    runs.enqueue(echo, tenant_id="acme")
    runs.enqueue(echo, tenant_id=runs.TENANTLESS)

    assert (tenants_on("default"), tenants_on(east)) == (["", "acme"], ["emca", "emca"])
    assert len(enqueued(echo)) == 4
    assert runs.cancel(keyed[1]).run_id == keyed[0]
    assert len(drain()) == 3
    assert echo.get_result(result.id).return_value == [[1], {}]
    assert runs.prune(older_than=timedelta(0)).deleted == 4
    with pytest.raises(RunNotFound):
        runs.get(result.id)


def test_an_enqueue_is_part_of_the_transaction_on_its_tenants_database(east):
    with transaction.atomic(using=east):
        for_tenant(echo, "emca").enqueue()
        assert tenants_on(east) == ["emca"]
        transaction.set_rollback(True, using=east)

    assert tenants_on(east) == tenants_on("default") == []


def test_a_batch_is_split_by_database_and_keeps_its_order(east):
    first = runs.enqueue(echo, tenant_id="emca", unique_key="k")
    batch = [NewRun(task=echo, tenant_id=name) for name in ("e1", "a1", "e2", "a2")]

    ids = runs.enqueue_many([*batch, NewRun(task=echo, tenant_id="emca", unique_key="k")])

    assert [runs.get(run_id).tenant_id for run_id in ids] == ["e1", "a1", "e2", "a2", "emca"]
    assert ids[-1] == first
    assert tenants_on("default") == ["a1", "a2"]


def test_a_batch_that_one_database_refuses_is_written_to_none(east):
    taken = runs.enqueue(echo, tenant_id="emca")

    with pytest.raises(RunExists):
        runs.enqueue_many([NewRun(task=echo, tenant_id="a"), NewRun(task=echo, tenant_id="e", run_id=taken)])

    assert (tenants_on("default"), tenants_on(east)) == ([], ["emca"])


@pytest.mark.parametrize("answer", ["west", None, "", 7, ["default"]], ids=repr)
def test_an_alias_outside_the_list_is_refused_and_nothing_is_written(east, answer):
    PLACED["lost"] = answer
    calls = [
        lambda: runs.enqueue(echo, tenant_id="lost"),
        for_tenant(echo, "lost").enqueue,
        lambda: runs.enqueue_many(NewRun(task=echo, tenant_id=name) for name in everyone()),
        lambda: runs.enqueue(echo, tenant_id="acme", using="west"),
        lambda: policy.put_override("lost", 2),
        lambda: policy.pause("lost"),
        lambda: policy.inspect("lost"),
    ]

    for call in calls:
        with pytest.raises(UnknownDatabase) as refused:
            call()
        assert "lost" not in str(refused.value)
    assert [Partition.objects.using(alias).count() for alias in ("default", east)] == [0, 0]


def test_limits_are_on_the_tenants_database_and_a_group_stays_on_one(east):
    policy.put_override("emca", 1)
    policy.configure("emca", parent="eve")
    policy.pause("acme")
    with pytest.raises(InvalidOption, match="another database"):
        policy.configure("emca", parent="acme")

    found = policy.inspect_many(policy.list_scopes(10))
    assert (found["emca"].cap, found["emca"].parent, found["acme"].paused) == (1, "eve", True)
    assert policy.inspect("emca").cap == 1
    assert [row.scope_key for row in Partition.objects.using("default")] == ["acme"]


def test_a_change_of_the_domain_reaches_every_database_unless_its_version_is_stale(east):
    policy.put_default(8, using=east)
    with pytest.raises(StaleVersion):
        policy.put_default(5, expected_version=77)
    assert policy.get_default(using=east).cap == 8

    policy.put_default(6, expected_version=policy.get_default().version)
    policy.pause_queue("mail", until="1h")
    policy.limit_queue("llm", cap=2)

    for alias in ("default", east):
        found = policy.get_default(using=alias)
        assert (found.cap, found.paused_queues) == (6, ("mail",))
        assert (list(found.queue_pause_ends), found.queue_limits["llm"].cap) == (["mail"], 2)


def test_the_settings_are_written_to_every_database(east, settings):
    settings.TENANTFAIR |= {"LEASE_RECOVERY": "manual"}

    assert policy.synchronize().changed

    assert policy.get_default().lease_recovery == policy.get_default(using=east).lease_recovery == "manual"
    with pytest.raises(UnknownDatabase):
        policy.synchronize("west")


def test_a_holder_writes_to_the_database_of_each_leases_tenant(east):
    ids = {runs.enqueue(echo, tenant_id=tenant) for tenant in ("acme", "emca")}
    held = [claim_due(1, using=alias).leases[0] for alias in ("default", east)]

    assert runs.heartbeat(held) == ids
    held = [lease._replace(checkpoint_seq=runs.checkpoint(lease, 1)) for lease in held]
    assert runs.finish([runs.Completed(lease, None) for lease in held]) == ids


def test_a_removal_deletes_the_periodic_rows_that_enqueue_from_another_database(east):
    for tenant in ("emca", "eve"):
        PeriodicTask.objects.create(tenant=tenant, name="daily", task=ECHO, cron="0 6 * * *")
    PeriodicTask.objects.using(east).create(tenant="acme", name="daily", task=ECHO, cron="0 6 * * *")
    # A new tenant's pause would open a second connection, which a test may not do for this alias.
    Partition.objects.using(east).bulk_create([Partition(scope_key="acme")])

    assert runs.remove_tenant("emca", dry_run=True) == runs.RemovalResult(periodic_tasks=1)
    assert runs.remove_tenant("emca") == runs.RemovalResult(removed=True, periodic_tasks=1)
    assert runs.remove_tenant("acme").periodic_tasks == 1
    assert runs.remove_tenant("eve", using=east) == runs.RemovalResult(removed=True)

    assert PeriodicTask.objects.get(enabled=True).tenant == "eve"
    assert not PeriodicTask.objects.using(east).exists()
    assert not Partition.objects.exists()


def test_a_database_that_is_down_keeps_no_call_from_the_others(east):
    run_id = runs.enqueue(echo, tenant_id="emca")

    with down("default"):
        runs.enqueue(echo, tenant_id="emca")
        assert runs.cancel(run_id).state == "cancelled"
        with pytest.raises(DatabasesUnavailable) as partly:
            policy.pause_domain()
        with pytest.raises(OperationalError):
            runs.get(uuid.uuid4())

    assert (partly.value.unavailable, partly.value.done) == (["default"], [east])
    assert policy.get_default(using=east).paused


def test_drain_follows_a_task_that_enqueues_on_an_earlier_database(east):
    runs.enqueue(enqueue_another, args=["acme"], tenant_id="emca")

    assert [outcome.lease.tenant_id for outcome in drain()] == ["emca", "acme"]


def test_a_periodic_entry_fires_once_for_each_tenant_also_after_a_move(east, settings):
    daily = {"task": ECHO, "cron": "0 6 * * *"}
    entries = {"all": {"tenants": f"{__name__}.everyone"}, "one": {"tenant": "eve"}, "ours": {"tenant": None}}
    settings.TENANTFAIR |= {"PERIODIC": {name: daily | entry for name, entry in entries.items()}}
    PLACED["lost"] = "west"

    for moment in ("2090-01-01 06:00", "2090-01-01 06:01"):
        for alias in ("default", east):
            periodic.fire_due(using=alias, now=at(moment))
        if moment.endswith("06:00"):
            PLACED["eve"] = "default"

    assert (tenants_on("default"), tenants_on(east)) == (["", "acme"], ["emca", "eve"])


@pytest.mark.parametrize("error", [KeyError, Run.DoesNotExist])
def test_a_tenant_that_the_map_does_not_know_keeps_no_other_from_its_tick(east, settings, caplog, error):
    entry = {"task": ECHO, "cron": "0 6 * * *", "tenants": f"{__name__}.everyone"}
    settings.TENANTFAIR |= {"PERIODIC": {"all": entry}}
    PLACED["lost"] = error("lost")

    periodic.fire_due(using=east, now=at("2090-01-01 06:00"))

    assert tenants_on(east) == ["emca"]
    assert error.__name__ in caplog.text
    assert "lost" not in caplog.text


def test_a_periodic_row_on_another_database_fires_once_on_its_tenants(east):
    PeriodicTask.objects.create(tenant="emca", name="daily", task=ECHO, cron="0 6 * * *")

    with transaction.atomic():
        periodic.fire_due(using="default", now=at("2090-01-01 06:00"))
        transaction.set_rollback(True)
    periodic.fire_due(using="default", now=at("2090-01-01 06:00"))

    assert (tenants_on("default"), tenants_on(east)) == ([], ["emca"])
    assert PeriodicTask.objects.get().last_tick_at == at("2090-01-01 06:00")


@pytest.mark.parametrize(
    "wrong",
    [
        {"DATABASES": "default"},
        {"DATABASES": []},
        {"DATABASES": ["default", "west"]},
        {"DATABASES": ["default", "default"]},
        {"DATABASES": [["default"]]},
        {"DATABASE_FOR_TENANT": "shop.where"},
        {"DATABASES": ["default"], "DATABASE_FOR_TENANT": len},
    ],
    ids=repr,
)
def test_settings_that_cannot_work_are_refused(settings, wrong):
    settings.TENANTFAIR = wrong

    with pytest.raises(ConfigurationError, match="DATABASE"):
        get_settings()


def test_the_first_database_must_be_listed(east, settings):
    settings.TENANTFAIR = {"DATABASES": [east]}
    assert get_settings().database == east

    settings.TENANTFAIR = {"DATABASES": [east], "DATABASE": "default"}
    with pytest.raises(ConfigurationError, match="must be in"):
        get_settings()


@pytest.mark.parametrize("path", ["nowhere.at_all", f"{__name__}.ECHO", "asyncio.sleep"])
def test_the_checks_report_a_map_that_cannot_be_called(settings, path):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "DATABASES": ["default"], "DATABASE_FOR_TENANT": path}

    assert [message.id for message in checks.check_settings(None)] == ["tenantfair.E001"]


@contextmanager
def failing_commit(alias, statement):
    """Run a PL/pgSQL statement at each commit of new runs on `alias`."""
    Database(alias).raw(
        f"CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {statement}; END $$;"
        " CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON tenantfair_run INITIALLY DEFERRED"
        " FOR EACH ROW EXECUTE FUNCTION fail()"
    )
    try:
        yield
    finally:
        Database(alias).raw("DROP FUNCTION fail CASCADE")


def test_a_batch_that_fails_between_two_commits_says_which_runs_exist(east):
    batch = [NewRun(task=echo, tenant_id=name) for name in ("e1", "a1", "e2")]
    refuse, disconnect = (
        "RAISE check_violation",
        "PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(30)",
    )

    with failing_commit(east, refuse):
        for around in (nullcontext(), transaction.atomic()):
            with around, pytest.raises(IntegrityError) as nothing:
                runs.enqueue_many(batch)
            assert (type(nothing.value), tenants_on("default"), tenants_on(east)) == (IntegrityError, [], [])
    with failing_commit("default", refuse):
        with transaction.atomic(using=east), pytest.raises(IntegrityError):
            runs.enqueue_many(batch)
        assert tenants_on(east) == []
        with pytest.raises(IntegrityError) as refused:
            runs.enqueue_many(batch)
    with failing_commit("default", disconnect), pytest.raises(OperationalError) as lost:
        runs.enqueue_many(batch)

    first, second, third = refused.value.run_ids
    assert (refused.value.enqueued, refused.value.in_doubt) == ([first, third], [])
    assert [runs.get(run_id).tenant_id for run_id in (first, third)] == ["e1", "e2"]
    assert (refused.value.__cause__.sqlstate, Run.objects.filter(run_id=second).count()) == ("23514", 0)
    copy = pickle.loads(pickle.dumps(lost.value))
    assert isinstance(copy, PartlyEnqueued)
    assert isinstance(copy, OperationalError)
    assert (copy.enqueued, copy.in_doubt) == (copy.run_ids[::2], copy.run_ids[1:2])
