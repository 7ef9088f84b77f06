"""What holds while a killed move has a shipment open."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

from tenantfair import doctor, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import MoveRefused, RunBusy
from tenantfair.models import PeriodicTask
from tenantfair.moving import transfer
from tenantfair.moving.route import Route
from tests.moving.support import (
    claim,
    complete,
    enqueue,
    findings,
    forward,
    ids_on,
    move,
    move_until,
    periodic,
)


def test_a_forwarded_run_that_has_run_and_is_pruned_is_not_delivered_again(east):
    move()
    run_id = enqueue()
    move_until("_delete")
    (lease,) = claim(east)
    complete([lease], east)
    assert runs.get(run_id).state == "completed"
    assert runs.prune(older_than=timedelta(0)).deleted == 1

    forward()

    assert (ids_on("default"), ids_on(east)) == ([], [])


def test_a_mover_that_was_overtaken_does_not_close_a_later_shipment(east):
    route, first = Route("acme", "default", east), enqueue()
    move_until("_delete")
    receipt = transfer._deliver(route)
    assert move().moved
    second = enqueue()
    move_until("_deliver")

    transfer._delete(route, receipt)

    assert ids_on("default") == [second]
    assert move().moved
    assert ids_on(east) == [first, second]


def test_a_run_on_both_sides_is_changed_and_read_on_the_target(east):
    cancelled, signalled = enqueue(), enqueue()
    move_until("_delete")
    assert ids_on("default") == ids_on(east)

    runs.cancel(cancelled)
    runs.signal(signalled, "go")

    assert runs.get(cancelled).state == "cancelled"
    assert runs.explain(cancelled).reason == "finished"
    assert move().moved
    assert (ids_on("default"), ids_on(east)) == ([], [signalled])
    assert runs.get(signalled).pending_signals == ["go"]


@pytest.mark.slow
def test_a_frozen_run_can_be_read_but_not_changed(east, monkeypatch):
    run_id = enqueue()
    move_until("_deliver")

    assert runs.get(run_id).state == "queued"
    assert runs.explain(run_id).limited_by == "move"
    with pytest.raises(RunBusy):
        runs.cancel(run_id)
    assert runs.cancel_many(tenant_id="acme") == runs.BulkResult(matched=1, locked=1)

    monkeypatch.setattr(
        "tenantfair.runs.actions.single.time", SimpleNamespace(sleep=lambda seconds: forward())
    )
    assert runs.cancel(run_id).state == "cancelled"
    assert (ids_on("default"), ids_on(east)) == ([], [])


@pytest.mark.parametrize("step", ["_freeze", "_deliver", "_delete"])
def test_a_killed_move_can_be_reversed(east, step):
    policy.put_override("acme", 1)
    ids = [enqueue(), enqueue()]
    periodic(enabled=False)
    move_until(step)

    assert move(source=east, target="default").moved

    assert (ids_on("default"), ids_on(east), PeriodicTask.objects.count()) == (ids, [], 1)
    assert [lease.run_id for lease in claim("default")] == ids[:1]


@pytest.mark.parametrize("step", ["_freeze", "_deliver", "_delete"])
def test_a_half_moved_tenant_can_be_removed(east, step):
    enqueue()
    move_until(step)

    assert runs.remove_tenant("acme", timeout=0).removed

    forward()
    assert (ids_on("default"), ids_on(east)) == ([], [])
    assert not findings("default") | findings(east)


@pytest.mark.slow
def test_an_identity_that_is_behind_on_the_target_loses_nothing(east):
    taken = periodic("emca", using=east, enabled=False).pk
    Database(east).raw(f"ALTER TABLE tenantfair_periodictask ALTER id RESTART WITH {taken}")
    periodic(enabled=False)

    with pytest.raises(MoveRefused, match="tenantfair_doctor --fix"):
        move()
    Database(east).raw(f"ALTER TABLE tenantfair_periodictask ALTER id RESTART WITH {taken}")
    assert "identity_behind" in findings(east)
    doctor.repair(east)

    assert move().moved
    assert sorted(PeriodicTask.objects.using(east).values_list("tenant", flat=True)) == ["acme", "emca"]
