"""A move keeps the order of a serial key, and never gives it two holders."""

import pytest
from django.db.models.functions import Now

from tenantfair import policy, runs
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.moving.support import claim, complete, enqueue, findings, forward, move, move_until, partition

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def _policy(east):
    policy.synchronize()


def order():
    return [outcome.lease.run_id for outcome in drain()]


def test_a_run_that_reaches_the_target_first_still_comes_last(east):
    first, second = enqueue(using=east, serial_key="k"), enqueue(using=east, serial_key="k")
    move(source=east, target="default", hold_only=True)
    third = enqueue(serial_key="k")
    assert "serial_key_broken" not in findings("default")
    assert move(source=east, target="default").moved
    assert order() == [first, second, third]


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_the_move_waits_for_a_holder_that_executes_and_then_passes_the_key_on(east, is_cancelled):
    first, second = enqueue(serial_key="k"), enqueue(serial_key="k")
    leases = claim("default")
    if is_cancelled:
        runs.cancel(first)
    assert (move().running, order()) == (1, [])
    complete(leases, "default")
    assert move().moved
    assert order() == [second]


def test_a_forwarded_run_waits_even_if_it_had_the_key_on_the_source(east):
    enqueue(serial_key="k")
    move()
    leases = claim(east)
    late = enqueue(serial_key="k")
    Run.objects.update(status="running", wake_at=Now(), key_held_since=Now())

    assert (forward(), claim(east)) == (1, [])
    complete(leases, east)
    assert order() == [late]


def test_a_shipment_with_a_key_that_0_11_0_has_left_open_is_delivered():
    run_ids = [enqueue(serial_key="k"), enqueue(serial_key="k")]
    move_until("_deliver")
    source = partition("default")
    del source.move_state["batch"]["periodic_tasks"]
    source.move_state["batch"]["has_keys"] = True
    source.save(update_fields=["move_state"])

    result = move()
    assert (result.moved, result.runs, order()) == (True, 2, run_ids)


@pytest.mark.parametrize("is_undone", [False, True])
def test_processes_that_switch_one_by_one_keep_the_order(east, is_undone):
    before = [enqueue(serial_key="k"), enqueue(serial_key="k")]
    move(hold_only=True)
    during = [enqueue(using=alias, serial_key="k") for alias in (east, "default", east, "default")]
    move(hold_only=True)
    assert order() == before
    assert "serial_key_broken" not in findings("default")

    assert (move(source=east, target="default") if is_undone else move()).moved
    assert order() == during
