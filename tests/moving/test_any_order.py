"""A tenant's limits, run ids and unique keys hold in whichever order the map and the move are done."""

from datetime import timedelta
from io import StringIO
from uuid import uuid4

import pytest
from django.core.management import call_command
from django.db import connections, transaction

from tenantfair import policy, runs
from tenantfair.exceptions import DatabasesUnavailable, RunExists, TenantMoved
from tenantfair.models import Partition, Policy, Run
from tests.moving.support import BOTH, claim, complete, findings, forward, ids_on, move, move_until, partition
from tests.support.db.many_databases import EAST, PLACED, down
from tests.support.db.templates import cloned_domain
from tests.support.factories import run_in
from tests.support.tasks import echo

# How far the move from `default` to `east` has come.
STAGES = {
    "not begun": lambda: None,
    "held": lambda: move(hold_only=True),
    "killed": lambda: move_until("finish_shipment"),
    "moved": move,
    "reversed": lambda: (move_until("finish_shipment"), move(source=EAST, target="default")),
}
at_each_stage = pytest.mark.parametrize("stage", STAGES.values(), ids=STAGES)


def enqueue_by(alias, **options):
    """Enqueue as a process whose map names `alias`."""
    PLACED["acme"] = alias
    return runs.enqueue(echo, tenant_id="acme", **options)


def enqueue_many_by(alias, **options):
    PLACED["acme"] = alias
    batch = [runs.NewRun(task=echo, tenant_id="acme", **options), runs.NewRun(task=echo, tenant_id="idle")]
    other, *_ = ids = runs.enqueue_many(batch)[::-1]
    runs.cancel(other)
    return ids[-1]


def started(aliases=BOTH):
    """Do what the workers of each database do, and return the leases."""
    for alias in aliases:
        forward(alias)
    return [lease for alias in aliases for lease in claim(alias)]


def finish(leases):
    for lease in leases:
        complete([lease], lease.database)


def finish_move():
    assert move().moved


def run_all():
    """Return the ids of the runs that start, in the order of their starts."""
    ids = []
    while leases := started():
        ids += [lease.run_id for lease in leases]
        finish(leases)
    return ids


def command(*arguments):
    out = StringIO()
    call_command(*arguments, stdout=out, stderr=out)
    return out.getvalue()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("enqueue", "options"),
    [(enqueue_by, dict), (enqueue_by, lambda: {"unique_key": uuid4()}), (enqueue_many_by, dict)],
)
def test_a_map_that_is_switched_first_keeps_the_pause_and_the_cap(east, enqueue, options):
    policy.put_override("acme", 1)
    policy.pause("acme")
    ids = [enqueue(alias, **options()) for alias in (east, east, "default", east)]
    assert started() == []

    policy.resume("acme")
    (lease,) = started()
    assert move().held
    assert started() == []
    finish([lease])
    finish_move()

    assert sorted([lease.run_id, *run_all()]) == sorted(ids)
    assert (partition(east).max_active, findings("default") | findings(east)) == (1, set())


def test_a_run_ahead_of_the_move_is_part_of_the_callers_transaction(east):
    policy.pause("acme")

    with transaction.atomic(using=east):
        enqueue_by(east, using=east)
        assert partition(east).moved_to == "default"
        transaction.set_rollback(True, using=east)

    assert not any(model.objects.using(east).exists() for model in (Partition, Run))
    assert ids_on("default") == []


@at_each_stage
@pytest.mark.parametrize("mapped", BOTH)
def test_an_edit_takes_effect_at_once_and_outlasts_the_move(east, stage, mapped):
    policy.put_override("acme", 3)
    stage()
    PLACED["acme"] = mapped
    policy.put_override("acme", 1, expected_version=policy.inspect("acme").override_version)
    command("tenantfair_caps", "pause", "acme")
    for alias in BOTH * 2:
        enqueue_by(alias)
    PLACED["acme"] = mapped
    assert started() == []
    assert (policy.inspect("acme").paused, runs.explain_tenant("acme").reason) == (True, "paused")

    finish_move()

    assert started() == []
    policy.resume("acme")
    assert len(started()) == 1


def test_an_edit_on_the_held_target_applies_on_the_source_until_the_next_edit(east):
    policy.put_override("acme", 3)
    for _ in range(4):
        enqueue_by("default")
    move(hold_only=True)

    policy.put_override("acme", 1, using=east)
    leases = started()
    assert len(leases) == 1
    policy.put_override("acme", 3)
    finish(leases)
    finish_move()

    assert len(started()) == 3


def test_an_edit_that_names_the_maps_database_too_early_is_refused(east):
    enqueue_by("default")
    PLACED["acme"] = east

    with pytest.raises(TenantMoved) as refused:
        policy.pause("acme", using=east)

    assert (refused.value.moved_to, Partition.objects.using(east).count()) == ("default", 0)


@at_each_stage
def test_a_run_id_stays_used_until_it_is_pruned(east, stage):
    used = enqueue_by("default", run_id=uuid4())
    assert run_all() == [used]
    stage()

    for alias in BOTH:
        for enqueue, options in ((enqueue_by, {}), (enqueue_by, {"unique_key": 1}), (enqueue_many_by, {})):
            with pytest.raises(RunExists):
                enqueue(alias, run_id=used, **options)
    runs.prune(older_than=timedelta(0))

    assert enqueue_by(east, run_id=used) == used
    finish_move()
    assert run_all() == [used]


@pytest.mark.slow
def test_limits_and_run_ids_follow_a_tenant_over_three_databases_and_back(east, settings):
    with cloned_domain("west") as west:
        aliases = ["default", east, west]
        settings.TENANTFAIR = settings.TENANTFAIR | {"DATABASES": aliases}
        policy.synchronize(west)
        policy.put_override("acme", 1)
        used = []
        for source, target in zip(aliases, [east, west, "default"], strict=True):
            ids = {enqueue_by(target, run_id=uuid4()) for _ in range(2)}
            for _ in range(2):
                (lease,) = started(aliases)
                assert lease.database == source
                finish([lease])
            used += ids
            assert move(source=source, target=target).moved

            for alias in aliases:
                for run_id in used:
                    with pytest.raises(RunExists):
                        enqueue_by(alias, run_id=run_id)

        assert runs.remove_tenant("acme") == runs.RemovalResult(removed=True, deleted=6)
        assert not any(Partition.objects.using(alias).exists() for alias in aliases)


def test_an_id_that_two_maps_enqueue_at_the_same_moment_runs_once(east):
    move(hold_only=True)
    other = enqueue_by(east)
    used = enqueue_by("default")
    Run.objects.using(east).create(
        run_id=used, tenant_id="acme", task_path="t", wake_at=Run.objects.get().wake_at
    )
    assert run_all() == [used]

    finish_move()

    assert run_all() == [other]


@pytest.mark.parametrize("stage", ["not begun", "held", "killed"])
def test_a_unique_key_is_found_on_the_other_database(east, stage):
    holder = enqueue_by("default", unique_key="k")
    STAGES[stage]()

    assert enqueue_many_by(east, unique_key="k") == enqueue_by(east, unique_key="k") == holder

    finish_move()
    assert run_all() == [holder]


def test_a_key_that_is_enqueued_in_a_transaction_gets_a_start_after_its_commit(east):
    holder = enqueue_by("default", unique_key="k")

    with transaction.atomic(using=east):
        later = enqueue_by(east, unique_key="k")
        leases = claim("default")
    assert started() == []
    finish(leases)

    assert [leases[0].run_id, *run_all()] == [holder, later]


def test_an_ordinary_enqueue_is_one_statement_on_one_database(east, django_assert_num_queries):
    enqueue_by("default")
    with django_assert_num_queries(0, connection=connections[east]), django_assert_num_queries(2):
        enqueue_by("default")
        enqueue_by("default", run_id=uuid4())
    finish_move()

    with django_assert_num_queries(1, connection=connections[east]), django_assert_num_queries(0):
        enqueue_by(east)


def test_a_database_that_is_down_refuses_only_the_ids_that_it_may_have(east, caplog):
    finish_move()

    with down("default"):
        ids = {enqueue_by(east), enqueue_by(east, unique_key="k")}
        policy.put_override("acme", 2)
        assert "could not be asked" not in caplog.text
        ids.add(runs.enqueue(echo, tenant_id="emca", run_id=uuid4()))
        with pytest.raises(DatabasesUnavailable):
            enqueue_by(east, run_id=uuid4())

        assert {lease.run_id for lease in claim(east)} == ids
    assert [record.event for record in caplog.records] == ["placement_unchecked"]


def test_the_database_of_a_backend_says_nothing_about_where_a_tenant_is(east, settings):
    settings.TASKS = settings.TASKS | {
        "own": settings.TASKS["default"] | {"OPTIONS": {"database": "default"}}
    }
    runs.enqueue(echo.using(backend="own"), tenant_id="emca")
    runs.enqueue(echo, tenant_id="emca")

    assert [len(claim(alias)) for alias in BOTH] == [1, 1]


@pytest.mark.parametrize("stage", ["not begun", "held", "reversed"])
def test_a_removed_tenant_is_on_no_database(east, stage):
    enqueue_by("default")
    STAGES[stage]()
    enqueue_by(east)
    PLACED["acme"] = "default"

    assert "removed 'acme'" in command("tenantfair_remove_tenant", "acme", "--noinput").replace('"', "'")

    assert not any(model.objects.using(alias).exists() for model in (Partition, Run) for alias in BOTH)


def test_a_removal_on_the_tenants_database_reaches_runs_that_wait_to_be_forwarded(east):
    enqueue_by("default")
    enqueue_by(east)

    assert runs.remove_tenant("acme", using="default") == runs.RemovalResult(
        removed=True, cancelled=2, deleted=2
    )


def test_the_command_says_that_a_tenant_stays_on_another_database(east):
    finish_move()

    with down(east):
        said = command("tenantfair_remove_tenant", "acme", "--noinput", "--database=default")

    assert f"is on {east}, and stays there" in said
    assert "removed only this database's rows" in said


def test_the_leases_that_a_move_waits_for_are_listed(east):
    policy.synchronize()
    Policy.objects.update(lease_recovery="manual")
    run_id = run_in("claimed").run_id
    assert move().running == 1
    PLACED["acme"] = east

    assert str(run_id) in command("tenantfair_leases", "list", "--tenant=acme")
