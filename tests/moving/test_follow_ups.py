"""An enqueue that a run absorbs on the source is followed by a start on the target."""

from django.db import transaction

from tenantfair.db import Database
from tenantfair.runs.successors import follow_ups
from tests.moving.support import claim, complete, enqueue, ids_on, move, move_until
from tests.runs.successors.test_follow_ups import request


def absorbed():
    return enqueue(unique_key="k")


def test_a_run_that_moves_after_the_commit_needs_no_follow_up(east):
    first, _ = absorbed(), absorbed()
    assert move().moved
    assert (follow_ups.create_all(Database("default")), ids_on(east)) == (0, [first])


def test_a_move_takes_the_follow_up_along(east):
    absorbed()
    with request(absorbed):
        complete(claim("default"), "default")
    assert move().runs == 1


def test_a_run_that_moves_and_starts_before_the_commit_is_followed_on_the_target(east):
    first = absorbed()
    with request(absorbed):
        assert move().moved
        complete(claim(east), east)
    move()
    assert [lease.run_id != first for lease in claim(east)] == [True]


def test_a_frozen_run_does_not_stand_for_a_later_start(east):
    absorbed()
    move_until("_delete")
    with transaction.atomic():
        absorbed()
    source = Database("default")
    assert follow_ups.create_all(source) == 0
    move()
    follow_ups.create_all(source)
    assert len(ids_on("default")) == 1
