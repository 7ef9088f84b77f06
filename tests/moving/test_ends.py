"""A move loses no end of a run, and repeats none."""

import pytest

from tenantfair import policy, runs
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.moving.support import claim, complete, move, move_until, partition
from tests.support.db.rows import connect
from tests.support.ends import enqueue, process

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def _policy(east):
    policy.synchronize()


def test_the_target_tells_the_ends_from_before_during_and_after_the_move(east, told):
    members = [runs.NewRun.of(process, name) for name in ("during", "member")]
    runs.enqueue_batch(members, tenant_id="acme", using="default")
    leases = claim("default", 1)
    runs.cancel(enqueue("before", using="default"))
    enqueue("after", using="default")
    assert not move().moved
    complete(leases, "default")
    assert move().moved

    drain(using=east)
    assert sorted(name for name, _ in told) == ["after", "before", "during", "member"]
    assert drain() == []


def test_the_move_waits_for_an_end_that_a_worker_is_turning_into_a_run(east, told):
    runs.cancel(enqueue(using="default"))
    with connect() as worker, worker.transaction():
        worker.execute("SELECT FROM tenantfair_absorbed FOR UPDATE")
        assert not move().moved
    assert move().moved
    drain(using=east)
    assert told == [("", "cancelled")]


def test_a_shipment_with_on_end_that_0_11_0_has_left_open_is_delivered(east, told):
    enqueue("shipped", using="default")
    move_until("_deliver")
    source = partition("default")
    source.move_state["batch"] |= {"has_on_end": True, "periodic_tasks": True}
    source.save(update_fields=["move_state"])

    result = move()
    assert (result.moved, result.runs, result.periodic_tasks) == (True, 1, 0)
    drain(using=east)
    assert told == [("shipped", "completed")]


def test_an_end_that_waits_for_a_move_says_so():
    run_id = enqueue(using="default")
    move(hold_only=True)
    assert [outcome.lease.run_id for outcome in drain()] == [run_id]
    assert "held for a move" in str(runs.explain(Run.objects.get(followed_end__isnull=False).run_id))
