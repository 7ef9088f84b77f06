"""A backlog quota holds on many databases and during a move, and never stops a move."""

import pytest
from django.db import connection, transaction
from django.db.backends.postgresql.base import ServerBindingCursor

from tenantfair import policy, runs
from tenantfair.exceptions import BacklogFull, RunExists
from tenantfair.models import Partition
from tests.moving.support import enqueue, forward, ids_on, move, move_until, partition
from tests.moving.test_roles import acting_as
from tests.support.db.many_databases import EAST, PLACED, down
from tests.support.tasks import echo

pytestmark = pytest.mark.usefixtures("east")


def new(*tenants, **options):
    return [runs.NewRun(task=echo, tenant_id=tenant, **options) for tenant in tenants]


@pytest.mark.parametrize("full", ["acme", "east"])
def test_a_refusal_on_one_database_leaves_nothing_on_any(full):
    policy.configure(full, max_backlog=1)
    with transaction.atomic("default"), transaction.atomic(EAST):
        with pytest.raises(BacklogFull) as refused:
            runs.enqueue_many(new("acme", "acme", "east", "east"))
        ids = runs.enqueue_many(new("acme", "east"))
    assert refused.value.tenant_id == full
    assert ids_on("default") + ids_on(EAST, "east") == ids
    with pytest.raises(BacklogFull):
        runs.enqueue(echo, tenant_id=full)


def test_a_known_tenant_enqueues_with_server_side_binding(settings, monkeypatch):
    settings.TENANTFAIR |= {"DEFAULT_MAX_BACKLOG": 2}
    enqueue()
    with monkeypatch.context() as patch:
        patch.setattr(connection.connection, "cursor_factory", ServerBindingCursor)
        enqueue(expires=5)
        with pytest.raises(BacklogFull):
            enqueue()


def test_a_move_brings_the_quota_and_all_runs_above_it():
    ids = [enqueue() for _ in range(3)]
    policy.configure("acme", max_backlog=1)
    move()
    assert (ids_on(EAST), partition(EAST).max_backlog) == (ids, 1)


def test_a_move_goes_on_that_began_before_there_were_quotas():
    enqueue()
    move(hold_only=True)
    state = partition(EAST).move_state
    del state["copied"]["max_backlog"]
    Partition.objects.using(EAST).update(move_state=state)
    policy.configure("acme", max_backlog=7)
    move()
    assert partition(EAST).max_backlog == 7


@pytest.mark.parametrize("mapped", ["default", EAST])
@pytest.mark.parametrize("stage", ["held", "left"])
def test_the_runs_on_both_sides_of_a_move_count(stage, mapped):
    policy.configure("acme", max_backlog=2)
    enqueue()
    if stage == "held":
        move(hold_only=True)
    else:
        move_until("_freeze")
    PLACED["acme"] = mapped
    runs.enqueue(echo, tenant_id="acme")
    for options in ({}, {"unique_key": "key"}):
        with pytest.raises(BacklogFull):
            runs.enqueue(echo, tenant_id="acme", **options)
        with pytest.raises(BacklogFull):
            runs.enqueue_many(new("acme", **options))
    PLACED["acme"] = EAST if mapped == "default" else "default"
    with pytest.raises(BacklogFull):
        runs.enqueue(echo, tenant_id="acme")


def test_a_stale_map_gets_the_quota_and_the_backlog_of_the_new_database():
    policy.configure("acme", max_backlog=1)
    enqueue()
    move()
    with pytest.raises(BacklogFull):
        enqueue()
    policy.configure("acme", max_backlog=2)
    enqueue()
    with pytest.raises(BacklogFull):
        enqueue()
    policy.configure("acme", max_backlog=policy.UNLIMITED)
    enqueue()
    policy.configure("acme", max_backlog=1)
    forward()
    assert len(ids_on(EAST)) == 3


@pytest.mark.parametrize("case", ["map ahead of the move", "stale map"])
def test_a_quota_that_only_the_tenants_home_knows_holds(case):
    enqueue()
    if case == "stale map":
        move()
    policy.configure("acme", max_backlog=2, using=EAST if case == "stale map" else "default")
    PLACED["acme"] = "default" if case == "stale map" else EAST
    for options in ({}, {"unique_key": "key"}):
        with pytest.raises(BacklogFull):
            runs.enqueue_many(new("acme", **options) + new("acme"))
    runs.enqueue(echo, tenant_id="acme")
    for options in ({}, {"unique_key": "key"}):
        with pytest.raises(BacklogFull) as refused:
            runs.enqueue(echo, tenant_id="acme", **options)
        assert refused.value.max_backlog == 2


@pytest.mark.parametrize("mapped", ["default", EAST])
@pytest.mark.parametrize("step", ["_deliver", "_delete"])
@pytest.mark.parametrize("in_batch", [False, True])
def test_an_open_shipment_counts_once(in_batch, step, mapped):
    policy.configure("acme", max_backlog=5)
    if in_batch:
        runs.enqueue_batch(new(*["acme"] * 4))
        runs.cancel(ids_on("default")[0])
    else:
        runs.enqueue_many(new(*["acme"] * 3))
    move_until(step)
    PLACED["acme"] = mapped
    runs.enqueue_many(new("acme", "acme"))
    with pytest.raises(BacklogFull):
        runs.enqueue(echo, tenant_id="acme")


def test_a_repeated_batch_learns_that_it_exists_on_the_other_database():
    policy.configure("acme", max_backlog=1)
    batch_id = runs.enqueue_batch(new("acme"))
    move()
    with pytest.raises(RunExists):
        runs.enqueue_batch(new("acme"), batch_id=batch_id, using="default")


def test_without_an_answer_the_runs_of_this_database_count():
    policy.configure("acme", max_backlog=1)
    enqueue()
    move()
    with down(EAST):
        enqueue()
        with pytest.raises(BacklogFull):
            enqueue()


def test_a_role_that_may_only_enqueue_is_refused_and_goes_on(settings):
    settings.TENANTFAIR |= {"DEFAULT_MAX_BACKLOG": 3}
    policy.configure("moved", max_backlog=3)
    move("moved")
    with acting_as("shop_web"), transaction.atomic():
        for tenant in ("acme", "moved"):
            enqueue(tenant)
            enqueue(tenant, unique_key="key")
            runs.enqueue_many(new(tenant))
            with pytest.raises(BacklogFull):
                enqueue(tenant)
    assert len(ids_on("default")) == 3
